// `raftctl debug bundle`: what a bug report needs, in one file. Most of it is what other commands print, so
// that a reader of the report sees what the operator would.
#include <sys/stat.h>
#include <sys/utsname.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "cli/cluster/bundle.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/view.h"
#include "cli/files/files.h"
#include "cli/text/flags.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/metrics.h"

namespace raftd::cli {
namespace {

struct DebugBundleOptions {
    std::string file = "raftd-bundle.tar";  // `-`: standard output
};

/// For each question: several time out when a member hangs, or when there is no leader.
constexpr Duration kBundleAskTimeout = seconds(2);

/// The file that is being made; gone unless it is kept.
class NewFile {
public:
    explicit NewFile(const std::string& path) : path_(path) {
        file_ = files_.open(path, io::OpenMode::create_new, failed_);
    }
    ~NewFile() {
        if (file_ == io::kNoFile) return;
        files_.close(file_);
        if (!kept_) files_.remove(path_);
    }
    NewFile(const NewFile&) = delete;
    NewFile& operator=(const NewFile&) = delete;

    Result<void> made() const {
        if (file_ != io::kNoFile) return {};
        if (failed_ == EEXIST)
            return error(Errc::conflict, path_ + " exists already",
                         "raftctl debug bundle " + shell_word(folder_in(path_) + "-2.tar"));
        return os_error(Errc::io, "can't make " + path_, failed_);
    }
    Result<void> add(ByteView bytes) {
        const io::FileResult done = files_.write(file_, at_, bytes);
        at_ += done.bytes;
        if (done.error == 0 && done.bytes == bytes.size()) return {};
        return os_error(Errc::io, "can't write " + path_, done.error != 0 ? done.error : ENOSPC);
    }
    uint64_t bytes() const { return at_; }
    void keep() { kept_ = true; }

private:
    io::asio::FileTable table_;
    OwnersFiles files_{table_};
    std::string path_;
    io::FileId file_ = io::kNoFile;
    int failed_ = 0;
    uint64_t at_ = 0;
    bool kept_ = false;
};

/// When the new file, or the pipe, was made: what the files in it are stamped with.
uint64_t made_s(const char* path) {
    struct stat now {};
    return ::stat(path, &now) == 0 ? static_cast<uint64_t>(now.st_mtim.tv_sec) : 0;
}

std::string printed_by(const Context& context, const std::vector<std::string>& command) {
    PrintedText printed;
    const Exit exit = context.raftctl->run(context, command);
    if (context.output != Output::text) return printed.text();
    return printed.text() + "exit code " + std::to_string(static_cast<int>(exit)) + "\n";
}

/// The events as a page, without a word beside it; empty: there are none.
std::string drawn_by(Context context) {
    context.quiet = true;
    PrintedText page;
    return context.raftctl->run(context, {"events", "--html", "-"}) == Exit::done ? page.text() : "";
}

std::string versions_of(const Context& context, const ClusterView& view) {
    PrintedText own;
    context.raftctl->run(context, {"version"});
    std::string text = own.text();
    for (const MemberView& member : view.members)
        text += member.name + " " + (member.status ? "raftd " + member.status->version() : "is down") + "\n";
    utsname system{};
    if (::uname(&system) == 0)
        text += std::string(system.sysname) + " " + system.release + " " + system.machine + "\n";
    return text;
}

void add_commands(const Context& context, bool local, Bundle& bundle) {
    Context as_json = context;
    as_json.output = Output::json;
    bundle.add("status.txt", printed_by(context, {"status"}));
    bundle.add("status.json", printed_by(as_json, {"status"}));
    bundle.add("why.txt", printed_by(context, {"why"}));
    bundle.add("events.txt", printed_by(context, {"events", "-n", "2000"}));
    if (const std::string page = drawn_by(context); !page.empty()) bundle.add("events.html", page);
    bundle.add("feature.txt", printed_by(context, {"feature", "show"}));
    bundle.add("retention.txt", printed_by(context, {"retention", "show"}));
    if (!local) return;
    bundle.add("config.txt", printed_by(context, {"config", "show"}));
    bundle.add("doctor.txt", printed_by(context, {"doctor"}));
}

void add_dumps(const Context& context, const ClusterView& view, Bundle& bundle) {
    std::vector<std::string> endpoints;
    for (const MemberView& member : view.members)
        if (member.status) endpoints.push_back(member.client);
    pb::Request request;
    request.mutable_dump();
    for (const MemberAnswer& answer : ask_each(endpoints, request, context.timeout, view.id)) {
        if (!answer.answer || !answer.answer->has_dump()) continue;
        for (const MemberView& member : view.members)
            if (member.client == answer.endpoint)
                bundle.add(
                    (conf::valid_name(member.name) ? member.name : std::to_string(member.id)) + ".dump.txt",
                    answer.answer->dump().text());
    }
}

void gather(const Context& context, const LocatedCluster& found, Bundle& bundle) {
    const ClusterView view = observe_with_gateways(found, context.timeout);
    bundle.add("versions.txt", versions_of(context, view));
    bundle.add("metrics.txt", exposition_of(metrics_of(view, {})));
    add_dumps(context, view, bundle);
    add_commands(context, found.spec.has_value(), bundle);
    if (!found.spec) return;
    if (auto text = conf::read_text(found.file)) bundle.add("cluster.toml", *text);
    const auto members = local_members(found, {});
    if (!members) return;
    for (const LocalMember& member : *members) bundle.add_folder(member);
    for (const LocalMember& member : *members) bundle.add_black_boxes(member);  // last: they are large
}

void print(const Context& context, const std::string& path, uint64_t bytes, const Bundle& bundle) {
    Json files = Json::array(), left_out = Json::array();
    std::vector<std::vector<std::string>> rows;
    for (const Bundle::Part& part : bundle.parts()) {
        files.add(Json::object()
                      .add("name", folder_in(path) + "/" + part.name)
                      .add("bytes", uint64_t{part.text.size()}));
        rows.push_back({part.name, text_of_bytes(part.text.size())});
    }
    for (const std::string& name : bundle.left_out()) {
        left_out.add(name);
        rows.push_back({name, "left out"});
    }
    if (context.output != Output::text) {
        print_json(Json::object()
                       .add("file", path)
                       .add("bytes", bytes)
                       .add("files", files)
                       .add("left_out", left_out));
        return;
    }
    write_summary(context, table_text(rows, "lr") + path + ": " + counted(bundle.parts().size(), "file") +
                               ", " + text_of_bytes(bytes) + "\n");
    note_hint(context, "names and addresses are in it, records and keys aren't: tar xOf " + shell_word(path) +
                           " | less");
}

Exit debug_bundle(const Context& context, const DebugBundleOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    std::optional<NewFile> file;  // before the work, which would be wasted if the file can't be made
    if (options.file != "-") file.emplace(options.file);
    if (auto made = file ? file->made() : Result<void>(); !made) return fail(context, made.error());
    Context quiet = context;
    quiet.output = Output::text;
    quiet.quiet = quiet.verbose = false;
    quiet.timeout = std::min(context.timeout, kBundleAskTimeout);
    quiet.progress = quiet.color = When::never;
    Bundle bundle;
    gather(quiet, *found, bundle);
    if (interrupted()) return Exit::interrupted;
    auto add = [&file](ByteView bytes) -> Result<void> {
        if (file) return file->add(bytes);
        if (write_out(as_text(bytes))) return {};
        return error(Errc::closed, output_failure());
    };
    auto written =
        bundle.write(add, made_s(file ? options.file.c_str() : "/dev/stdout"), folder_in(options.file));
    if (!written) return fail(context, written.error());
    if (file) {
        file->keep();
        print(context, options.file, file->bytes(), bundle);
    }
    return finish_output(context, Exit::done);
}

}  // namespace

void add_debug_bundle(Command& debug) {
    Command& command =
        debug.add({.name = "bundle",
                   .summary = "collect what a bug report needs in one tar; no records, no keys",
                   .examples = "raftctl debug bundle\nraftctl debug bundle report.tar --timeout 1s"});
    command.text("FILE", command.runs(debug_bundle).file,
                 "a new file, or `-` for standard output; default: raftd-bundle.tar. In it, all lies in a "
                 "folder of that name");
}

}  // namespace raftd::cli
