// `raftctl snapshot save`: a snapshot of everything that was committed, from one member, as one file.
#include <unistd.h>

#include <filesystem>

#include "base/uuid.h"
#include "cli/cluster/discover.h"
#include "cli/cluster/member_call.h"
#include "cli/cluster/snapshots.h"
#include "cli/cluster/view.h"
#include "cli/files/files.h"
#include "cli/files/member_folder.h"
#include "cli/files/save_file.h"
#include "cli/files/unfinished.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "proto/errors.h"
#include "snapshot/archive.h"
#include "snapshot/save_reader.h"

namespace raftd::cli {
namespace {

struct SaveOptions {
    std::string file;  // `-`: standard output
    std::string node;  // of this member; empty: the first that answers
    bool force = false;
};

constexpr Duration kSaveInterval = milliseconds(100), kFirstTry = seconds(2);

/// That of the member named, or all.
Result<std::vector<std::string>> endpoints_for(const Context& context, const LocatedCluster& found,
                                               const std::string& node) {
    if (node.empty()) return found.endpoints;
    TRY(address, address_of(context, found, node));
    return std::vector{address};
}

/// Pins the member's snapshot, once that has all that was committed when `index` was asked for.
Result<pb::SaveBegun> begin_save(const LocatedCluster& found, MemberCall& call, uint64_t index,
                                 const std::string& node, Duration within) {
    pb::Request request;
    request.mutable_begin_save()->set_index_min(index);
    const Deadline patience(within);
    for (;;) {
        TRY(answer, call.ask(request));
        if (answer.has_save_begun()) return std::move(*answer.mutable_save_begun());
        if (!answer.has_error()) return error(Errc::too_new, "the member doesn't support backups");
        const bool later = static_cast<Errc>(answer.error().code()) == Errc::unavailable;
        if (!later || patience.over()) return error_of(answer.error());
        const auto stuck = node.empty() ? std::map<std::string, std::string>() : who_cant_write(found);
        if (const auto known = stuck.find(node); known != stuck.end())
            return error(Errc::unavailable, answer.error().what() + ": " + known->second,
                         "raftctl snapshot save without --node takes it from another member");
        if (!pause_for(kSaveInterval)) return error(Errc::failed, "interrupted");
    }
}

struct Begun {
    MemberCall call;
    pb::SaveBegun save;
};

/// Each member has that snapshot in a moment, unless it is in trouble: then another one will do.
Result<Begun> begin_at_any(const Context& context, const LocatedCluster& found, uint64_t index,
                           const std::string& node) {
    TRY(endpoints, endpoints_for(context, found, node));
    const std::optional<ClusterId> cluster = found.spec ? std::optional(found.spec->id) : std::nullopt;
    Error last;
    for (const Duration within : {std::min(context.timeout, kFirstTry), context.timeout})
        for (const std::string& endpoint : endpoints) {
            auto call = MemberCall::open(endpoint, cluster, within);
            auto save = call ? begin_save(found, *call, index, node, within) : call.error();
            if (save) return Begun{std::move(*call), std::move(*save)};
            last = save.error();
            const bool may_pass = last.code == Errc::unavailable || last.code == Errc::unreachable;
            if (!may_pass || interrupted()) return last;
        }
    return last;
}

/// Records whether the cluster uses TLS. Queries the member, because a client on the admin socket needs no
/// certificate even with TLS.
Result<void> record_tls(MemberCall& call, SaveFile& file) {
    pb::Request request;
    request.mutable_status();
    TRY(response, call.ask(request));
    if (response.has_status()) file.record_tls(response.status().certificates_end_s() != 0);
    return {};
}

Result<void> fetch(const Context& context, MemberCall& call, client::SaveFetch& fetch, uint64_t bytes_all) {
    TRY_VOID(fetch.begin());
    uint64_t told = 0;
    while (!fetch.done()) {
        while (auto request = fetch.next()) call.send(*request);
        TRY(answer, call.receive());
        TRY_VOID(fetch.take(answer));
        if (shows_progress(context) && fetch.bytes_taken() - told > bytes_all / 100) {
            told = fetch.bytes_taken();
            note(context, text_of_bytes(told) + " of " + text_of_bytes(bytes_all));
        }
    }
    pb::Request end;
    end.mutable_end_save()->set_id(fetch.begun().id());
    (void)call.ask(end);  // all of it is here
    return {};
}

void print(const Context& context, const std::string& path, const pb::SaveBegun& begun, SaveFile& file) {
    const std::string sum = [&] {
        snapshot::ContentHash hash;
        const snapshot::Sha256 bytes = file.sha256();
        std::memcpy(hash.data(), bytes.data(), hash.size());
        return snapshot::to_hex(hash);
    }();
    const uint64_t archives = std::max(begun.files(), 3u) - 3;  // the others: manifest, genesis, state
    if (context.output != Output::text && path != "-") {
        Json json = Json::object();
        json.add("file", path).add("member", begun.member());
        json.add("index", begun.index()).add("first_lsn", begun.first_lsn()).add("lsn", begun.lsn());
        json.add("archives", archives).add("bytes", file.bytes()).add("sha256", sum);
        print_json(json);
        return;
    }
    const std::string text = path + ": " + text_of_records(begun.first_lsn(), begun.lsn() + 1) + ", index " +
                             std::to_string(begun.index()) + ", " + counted(archives, "archive") + ", " +
                             text_of_bytes(file.bytes()) + ", from " + begun.member();
    for (const std::string& line : {text, "sha256 " + sum})
        if (path == "-")
            note(context, line);
        else
            write_summary(context, line + "\n");
}

Exit failed(const Context& context, const Error& why) {
    const Exit exit = fail(context, why);
    return interrupted() ? Exit::interrupted : exit;
}

Exit snapshot_save(const Context& context, const SaveOptions& options) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    const bool out = options.file == "-";
    if (out && ::isatty(STDOUT_FILENO) != 0)
        return fail(context, error(Errc::bad_input, "a backup can't be written to a terminal",
                                   "raftctl snapshot save FILE"));
    io::asio::FileTable table;
    OwnersFiles files(table);
    auto path = out ? Result<std::filesystem::path>(options.file) : file_behind(options.file);
    if (!path)
        return fail(context, wrap_error(path.error(), path.error().code, path.error().what,
                                        path.error().code == Errc::bad_input
                                            ? "raftctl snapshot save - writes to standard output"
                                            : path.error().hint));
    std::error_code fault;
    if (!out && std::filesystem::exists(*path, fault)) {
        if (!options.force)
            return fail(context, error(Errc::conflict, options.file + " exists already",
                                       "--force replaces an older backup once the new one is complete"));
        if (!std::filesystem::is_empty(*path, fault) && !snapshot::looks_saved(files, path->string()))
            return fail(context,
                        error(Errc::conflict, options.file + " isn't a backup, so --force doesn't replace it",
                              "raftctl snapshot save FILE with a name that is free"));
    }
    // This gives the clearest error. The connection isn't kept: an idle one may be closed while we wait for
    // the snapshot.
    auto endpoints = endpoints_for(context, *found, options.node);
    if (!endpoints) return failed(context, endpoints.error());
    const std::optional<ClusterId> cluster = found->spec ? std::optional(found->spec->id) : std::nullopt;
    if (auto there = first_to_answer(*endpoints, cluster, context.timeout); !there)
        return failed(context, there.error());
    auto index = begin_snapshot(context, *found);
    if (!index) return fail(context, index.error());
    if (*index == 0)
        return fail(context,
                    error(Errc::not_found, "nothing has been appended yet, so there is nothing to save",
                          "raftctl append"));
    auto started = begin_at_any(context, *found, *index, options.node);
    if (!started) return failed(context, started.error());
    const pb::SaveBegun& begun = started->save;
    const uint64_t mtime_s = begun.time_ms() / 1000;
    auto to_output = [](ByteView bytes) -> Result<void> {
        if (write_out(as_text(bytes))) return {};
        return error(Errc::closed, output_failure());
    };
    auto file = out ? std::make_unique<SaveFile>(to_output, mtime_s)
                    : std::make_unique<SaveFile>(files, path->string(), to_hex(random_number()), mtime_s);
    client::SaveFetch fetching(begun, *file);
    auto done = file->open(options.force);
    if (done && !out) done = check_place(folder_above(path->string()), begun.bytes());
    if (done) done = record_tls(started->call, *file);
    if (done) done = fetch(context, started->call, fetching, begun.bytes());
    if (done) done = file->finish();
    if (!done) {
        file->discard();
        return failed(context, done.error());
    }
    print(context, options.file, begun, *file);
    return finish_output(context, Exit::done);
}

}  // namespace

void add_snapshot_save(Command& snapshot) {
    Command& save =
        snapshot.add({.name = "save",
                      .summary = "save everything committed as one tar, while the cluster runs",
                      .examples = "raftctl snapshot save backup.tar\n"
                                  "raftctl snapshot save - --node n2 | ssh vault 'cat > backup.tar'"});
    SaveOptions& options = save.runs(snapshot_save);
    save.text("FILE", options.file, "a new file, or `-` for standard output").required();
    save.text("--node NAME", options.node, "save from this member; default: any that has everything");
    save.flag("--force", options.force, "replace FILE, an older backup, once the new one is complete");
}

}  // namespace raftd::cli
