// `raftctl debug bundle` collects diagnostics for a bug report in one tar file. Most of the content is the
// output of other commands, so the reader of the report sees the same information as the operator.
#include <sys/stat.h>
#include <sys/utsname.h>

#include <algorithm>
#include <cerrno>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/files/files.h"
#include "cli/framework/data_output.h"
#include "cli/framework/flags.h"
#include "cli/local/bundle.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/metrics.h"

namespace raftd::cli {
namespace {

struct DebugBundleOptions {
    std::string file = "raftd-bundle.tar";  // `-` means standard output
};

/// The timeout for each query. It is short because several queries time out if a member hangs or there is no
/// leader.
constexpr Duration kBundleQueryTimeout = seconds(2);

/// The output file. The destructor deletes it unless commit() was called.
class BundleFile {
public:
    explicit BundleFile(const std::string& path) : path_(path) {
        file_ = files_.open(path, io::OpenMode::create_new, open_errno_);
    }
    ~BundleFile() {
        if (file_ == io::kNoFile) return;
        files_.close(file_);
        if (!is_committed_) files_.remove(path_);
    }
    BundleFile(const BundleFile&) = delete;
    BundleFile& operator=(const BundleFile&) = delete;

    Result<void> check_created() const {
        if (file_ != io::kNoFile) return {};
        if (open_errno_ == EEXIST)
            return error(Errc::conflict, path_ + " already exists",
                         "raftctl debug bundle " + shell_quote(bundle_dir_name(path_) + "-2.tar"));
        return os_error(Errc::io, "cannot create " + path_, open_errno_);
    }
    Result<void> append(ByteView bytes) {
        const io::FileResult result = files_.write(file_, offset_, bytes);
        offset_ += result.bytes;
        if (result.error == 0 && result.bytes == bytes.size()) return {};
        return os_error(Errc::io, "cannot write " + path_, result.error != 0 ? result.error : ENOSPC);
    }
    uint64_t bytes() const { return offset_; }
    void commit() { is_committed_ = true; }

private:
    io::asio::FileTable table_;
    OwnerFiles files_{table_};
    std::string path_;
    io::FileId file_ = io::kNoFile;
    int open_errno_ = 0;
    uint64_t offset_ = 0;
    bool is_committed_ = false;
};

/// Returns the modification time of `path` in Unix seconds, or 0 on failure. The time of the output file or
/// pipe serves as the timestamp of the tar entries.
uint64_t file_mtime_s(const char* path) {
    struct stat st {};
    return ::stat(path, &st) == 0 ? static_cast<uint64_t>(st.st_mtim.tv_sec) : 0;
}

std::string capture_command(const Context& context, const std::vector<std::string>& command) {
    OutputCapture capture;
    const ExitCode exit = context.raftctl->run(context, command);
    // JSON output must remain valid, so only text gets the exit code.
    if (context.is_json()) return capture.text();
    return fmt::format("{}exit code {}\n", capture.text(), static_cast<int>(exit));
}

std::string collect_versions(const Context& context, const ClusterView& view) {
    OutputCapture capture;
    context.raftctl->run(context, {"version"});
    std::string text = capture.text();

    for (const MemberView& member : view.members)
        text += member.name + " " + (member.status ? "raftd " + member.status->version() : "is down") + "\n";

    utsname system{};
    if (::uname(&system) == 0) text += fmt::format("{} {} {}\n", system.sysname, system.release, system.machine);
    return text;
}

void add_command_outputs(const Context& context, bool is_local, Bundle& bundle) {
    Context as_json = context;
    as_json.output = Output::json;
    bundle.add("status.txt", capture_command(context, {"status"}));
    bundle.add("status.json", capture_command(as_json, {"status"}));
    bundle.add("why.txt", capture_command(context, {"why"}));
    bundle.add("events.txt", capture_command(context, {"events", "-n", "2000"}));
    bundle.add("feature.txt", capture_command(context, {"feature", "show"}));
    bundle.add("retention.txt", capture_command(context, {"retention", "show"}));

    // The remaining commands read local files.
    if (!is_local) return;
    bundle.add("config.txt", capture_command(context, {"config", "show"}));
    bundle.add("doctor.txt", capture_command(context, {"doctor"}));
}

void add_dumps(const Context& context, const ClusterView& view, Bundle& bundle) {
    std::vector<std::string> endpoints;
    for (const MemberView& member : view.members)
        if (member.status) endpoints.push_back(member.client);

    pb::Request request;
    request.mutable_dump();
    for (const MemberResponse& reply : query_each(endpoints, request, context.timeout, view.id)) {
        if (!reply.response || !reply.response->has_dump()) continue;
        for (const MemberView& member : view.members)
            if (member.client == reply.endpoint)
                bundle.add((conf::is_valid_name(member.name) ? member.name : std::to_string(member.id)) + ".dump.txt",
                           reply.response->dump().text());
    }
}

void collect_bundle(const Context& context, const LocatedCluster& cluster, Bundle& bundle) {
    const ClusterView view = observe_with_gateways(cluster, context.timeout);
    bundle.add("versions.txt", collect_versions(context, view));
    bundle.add("metrics.txt", format_prometheus(collect_metrics(view, {})));
    add_dumps(context, view, bundle);
    add_command_outputs(context, cluster.spec.has_value(), bundle);

    // The files are available only with a cluster.toml. Whatever is missing or unreadable is left out.
    if (!cluster.spec) return;
    if (auto text = conf::read_text_file(cluster.file)) bundle.add(layout::kClusterFile, *text);
    const auto members = local_members(cluster, {});
    if (!members) return;
    for (const LocalMember& member : *members) bundle.add_member_files(member);
    for (const LocalMember& member : *members) bundle.add_black_boxes(member);  // last, because they are large
}

Report report_bundle(const std::string& path, uint64_t bytes, const Bundle& bundle) {
    Json files = Json::array(), omitted = Json::array();
    std::vector<std::vector<std::string>> rows;
    for (const Bundle::Entry& entry : bundle.entries()) {
        files.add(Json::object()
                      .add("name", bundle_dir_name(path) + "/" + entry.name)
                      .add("bytes", uint64_t{entry.text.size()}));
        rows.push_back({entry.name, format_bytes(entry.text.size())});
    }
    for (const std::string& name : bundle.omitted()) {
        omitted.add(name);
        rows.push_back({name, "omitted"});
    }

    Report report(Json::object().add("file", path).add("bytes", bytes).add("files", files).add("omitted", omitted));
    report.summary(fmt::format("{}{}: {}, {}\n", format_table(rows, "lr"), path,
                               format_count(bundle.entries().size(), "file"), format_bytes(bytes)));
    return report.hint(fmt::format(
        "the bundle contains names and addresses, but no records or keys; to review it, run tar xOf {} | less",
        shell_quote(path)));
}

Result<Report> debug_bundle(const Context& context, const DebugBundleOptions& options) {
    if (context.is_json() && options.file == "-")
        return error(Errc::bad_input, "cannot write both the bundle and JSON to standard output",
                     "raftctl debug bundle report.tar -o json");

    const DataOutputGuard guard(options.file == "-");
    TRY(cluster, find_cluster(context));

    std::optional<BundleFile> file;  // create it first, to fail before doing any work
    if (options.file != "-") file.emplace(options.file);
    TRY_VOID(file ? file->check_created() : Result<void>());

    // The bundle gets the same plain text whatever the user's output flags are.
    Context quiet = context;
    quiet.output = Output::text;
    quiet.quiet = quiet.verbose = false;
    quiet.timeout = std::min(context.timeout, kBundleQueryTimeout);
    quiet.progress = quiet.color = AutoMode::never;

    Bundle bundle;
    collect_bundle(quiet, cluster, bundle);
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_status_allowed());

    auto sink = [&file](ByteView bytes) -> Result<void> {
        if (file) return file->append(bytes);
        if (write_stdout(as_text(bytes))) return {};
        return error(Errc::closed, output_error_message());
    };
    TRY_VOID(
        bundle.write(sink, file_mtime_s(file ? options.file.c_str() : "/dev/stdout"), bundle_dir_name(options.file)));
    if (!file) return Report();

    file->commit();
    return report_bundle(options.file, file->bytes(), bundle);
}

}  // namespace

void add_debug_bundle(Command& debug) {
    Command& command =
        debug.add_subcommand({.name = "bundle",
                              .summary = "collect diagnostics for a bug report, without records or keys",
                              .examples = "raftctl debug bundle\nraftctl debug bundle report.tar --timeout 1s"});
    command.add_string("FILE", command.set_handler(debug_bundle).file,
                       "tar file to create, or `-` for standard output; default: raftd-bundle.tar; unpacks "
                       "into a directory of the same name");
}

}  // namespace raftd::cli
