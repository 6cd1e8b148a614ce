// `raftctl checkpoint` stores and fetches checkpoints. A checkpoint is the application's state after a prefix
// of the log.
#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <filesystem>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/framework/data_output.h"
#include "cli/framework/flags.h"
#include "cli/records/location_argument.h"
#include "cli/records/trim_preview.h"
#include "client/checkpoints.h"
#include "client/operations.h"
#include "proto/requests.h"

namespace raftd::cli {
namespace {

constexpr const char* kCheckpointNameHelp = "the application's name; fail if the checkpoints have another name";

struct CheckpointOptions {
    std::string file{};  // `-` means standard input or output
    std::string upto{};
    std::string name{};
    bool trim = false;            // put: trim the records that the checkpoint covers
    bool force = false;           // get: overwrite an existing file
    ConfirmOptions confirm = {};  // applies to delete and to --trim
};

using client::HashedFile;
using client::newest_checkpoint;
using client::UniqueFile;

Error file_read_error(const std::string& path) {
    const int err = errno;
    return os_error(err == ENOENT ? Errc::not_found : Errc::io, "cannot read " + path, err);
}

/// Copies standard input to an unlinked temporary file, because an upload must read its input twice.
Result<UniqueFile> spool_stdin() {
    const char* tmpdir = nonempty_env("TMPDIR");
    const std::string dir = tmpdir == nullptr ? "/tmp" : tmpdir;
    auto copy_error = [&dir] {
        return os_error(Errc::io, "cannot copy standard input to " + dir, errno,
                        "set TMPDIR to another directory, or pass a file name to avoid the copy");
    };

    // The file is unlinked at once, so that its space is freed however the process exits.
    std::string name = dir + "/raftctl-XXXXXX";
    const int fd = ::mkostemp(name.data(), O_CLOEXEC);
    if (fd < 0) return copy_error();
    (void)remove_file(name);
    UniqueFile copy(::fdopen(fd, "w+b"));

    std::vector<std::byte> block(1u << 20);
    for (;;) {
        pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
        ::poll(fds, 2, -1);
        if (is_interrupted()) return interrupted_error();

        const ssize_t count = ::read(STDIN_FILENO, block.data(), block.size());
        if (count < 0 && (errno == EINTR || errno == EAGAIN)) continue;
        if (count < 0) return file_read_error("standard input");
        const auto bytes = static_cast<size_t>(count);
        if (std::fwrite(block.data(), 1, bytes, copy.get()) != bytes) return copy_error();
        if (count != 0) continue;

        // The input has ended.
        if (std::fflush(copy.get()) != 0) return copy_error();
        if (std::ftell(copy.get()) == 0)  // --trim would replace the records with an empty state
            return error(Errc::bad_input, "standard input is empty: the program that writes the state may have failed",
                         "to store an empty state, pass an empty file");
        std::rewind(copy.get());
        return copy;
    }
}

/// Opens and hashes the file `path`, or standard input if `path` is `-`.
Result<HashedFile> open_hashed_input(const std::string& path) {
    if (path == "-") {
        TRY(copy, spool_stdin());
        return HashedFile::hash(std::move(copy), path);
    }

    UniqueFile file(std::fopen(path.c_str(), "rb"));
    if (!file) return file_read_error(path);
    return HashedFile::hash(std::move(file), path);
}

Json checkpoint_to_json(const Checkpoint& checkpoint) {
    return Json::object()
        .add("name", checkpoint.name)
        .add("upto", raw(checkpoint.upto))
        .add("size", checkpoint.size)
        .add("sha256", raftd::to_hex(checkpoint.sha256))
        .add("id", checkpoint.id)
        .add("received", checkpoint.received_bytes)
        .add("complete", checkpoint.is_complete)
        .add("time_ms", checkpoint.time_ms);
}

/// Adds `added` to `transferred`. For a large checkpoint, prints progress after each percent.
void report_transfer_progress(const Context& context, uint64_t& transferred, uint64_t added, uint64_t total) {
    constexpr uint64_t kProgressBytesMin = 100u << 20;
    const uint64_t before = std::exchange(transferred, transferred + added);
    if (total >= kProgressBytesMin && before * 100 / total != transferred * 100 / total)
        print_progress(context, format_bytes(transferred) + " of " + format_bytes(total));
}

/// Passes the stored bytes of a checkpoint to `write`, and fails if they do not match its SHA-256.
Result<void> download_verified(const Context& context, Client& client, const Checkpoint& checkpoint,
                               const std::function<Result<void>(ByteView)>& write) {
    uint64_t fetched = 0;
    return client::download_verified(client::leader_of(client), checkpoint, [&](ByteView bytes) -> Result<void> {
        if (is_interrupted()) return interrupted_error();
        report_transfer_progress(context, fetched, bytes.size(), checkpoint.size);
        return write(bytes);
    });
}

/// Downloads the checkpoint to the file or to standard output. A file is renamed into place only after it has been
/// verified.
Result<void> download_checkpoint(const Context& context, Client& client, const Checkpoint& checkpoint,
                                 const CheckpointOptions& options) {
    const std::string& path = options.file;
    std::optional<AtomicFileWriter> file;
    if (path != "-") {
        TRY_VOID(check_writable_dir(parent_dir(path), checkpoint.size));
        TRY(writer, AtomicFileWriter::open(path));
        file.emplace(std::move(writer));
    }

    bool has_output = false;
    const auto downloaded = download_verified(context, client, checkpoint, [&](ByteView bytes) -> Result<void> {
        if (file) return file->append(bytes);
        has_output = true;
        return write_stdout(as_text(bytes)) ? Result<void>() : error(Errc::closed, "standard output is closed");
    });

    // The code `not_found` starts another download, whose bytes would follow those that were already printed.
    if (!downloaded && downloaded.error().code == Errc::not_found && has_output)
        return error(Errc::unavailable, "the checkpoint was dropped while it was being read", "run the command again");
    return downloaded && file ? file->commit() : downloaded;
}

/// Only the application knows which records its state includes. A location that the cluster evaluates could cover more
/// records, whose effect would be lost when they are trimmed.
Result<Lsn> parse_upto(const std::string& text) {
    TRY(location, parse_location_argument(text));
    if (location.number()) return as_lsn(*location.number());
    return error(
        Errc::bad_input,
        fmt::format("cannot use `{}` for --upto: only the application knows which records its state includes", text),
        "pass the LSN of the last record that the application has applied");
}

std::string describe_stored(const Checkpoint& checkpoint) {
    return fmt::format("checkpoint for LSN {}: {}", checkpoint.upto, format_bytes(checkpoint.size));
}

/// Trims the records that the stored `checkpoint` covers. A hold that stops the trim early is not an error, because
/// holds and checkpoints are used together.
Result<Report> trim_covered_records(const Context& context, Client& client, const Checkpoint& checkpoint,
                                    const Result<TrimEffect>& effect) {
    // The records cannot be brought back, so first read back the bytes that will replace them.
    const auto verified = download_verified(context, client, checkpoint, [](ByteView) { return Result<void>(); });
    if (!verified) return explain_failure(verified.error(), "the checkpoint was stored, but nothing was trimmed: ");

    const auto trimmed = trim_as_previewed(client, checkpoint.upto + 1, effect);
    if (!trimmed) {
        const char* const outcome = trimmed.error().code == Errc::unknown ? "may have failed" : "failed";
        return explain_failure(trimmed.error(), fmt::format("the checkpoint was stored, but the trim {}: ", outcome));
    }

    const bool is_held = trimmed->result.first_lsn <= checkpoint.upto;
    if (is_held)
        print_important_warning(fmt::format("cursor {} still holds the records starting at LSN {}", trimmed->held_by,
                                            trimmed->result.first_lsn));
    Json json = checkpoint_to_json(checkpoint);
    json.add("first_lsn", trimmed->result.first_lsn)
        .add("held_by", is_held ? std::optional(trimmed->held_by) : std::nullopt);
    return Report(json).note(
        fmt::format("{}; the first record is LSN {}", describe_stored(checkpoint), trimmed->result.first_lsn),
        Formats::all);
}

Result<Report> checkpoint_put(const Context& context, const CheckpointOptions& options) {
    TRY(upto, parse_upto(options.upto));
    TRY_VOID(proto::check_checkpoint_name(options.name));
    TRY(file, open_hashed_input(options.file));
    TRY(connection, connect(context));
    Client& client = connection.client;

    // Get confirmation before uploading anything, but not for a checkpoint that its name rules out.
    if (options.trim || options.confirm.dry_run) TRY_VOID(client.checkpoints(options.name));
    const auto effect = options.trim ? predict_trim(client, {upto + 1, {}, upto}) : TrimEffect{};
    const auto loss = effect ? Result<std::string>(effect->loss) : effect.error();
    if (auto end = confirm(context, connection, options.confirm, loss)) return *end;

    uint64_t sent = 0;
    const auto stored =
        client.put_checkpoint(options.name, upto, file.size(), file.sha256(), [&](MutableBytes buffer) -> Result<void> {
            if (is_interrupted()) return interrupted_error();
            report_transfer_progress(context, sent, buffer.size(), file.size());
            return file.read(buffer);
        });
    // An upload can be repeated, so after an interrupt its unknown outcome needs no message.
    if (!stored) return is_interrupted() ? interrupted_error() : stored.error();

    if (options.trim) return trim_covered_records(context, client, *stored, effect);
    return Report(checkpoint_to_json(*stored)).note(describe_stored(*stored), Formats::all);
}

/// Checks where the checkpoint will be written, so that a mistake is reported before anything is downloaded.
Result<void> check_download_target(const Context& context, const CheckpointOptions& options) {
    if (options.file == "-") {
        if (context.is_json())
            return error(Errc::bad_input, "cannot write both the checkpoint and JSON to standard output",
                         "raftctl checkpoint get state.bin --name " + options.name + " -o json");
        if (options.force)
            return error(Errc::bad_input, "--force requires FILE",
                         "raftctl checkpoint get state.bin --name " + options.name + " --force");
        return {};
    }

    TRY(path, resolve_output_file(options.file));
    if (std::error_code ec; !options.force && std::filesystem::is_regular_file(options.file, ec))
        return error(Errc::conflict, options.file + " already exists", command_line_with_flag(context, {"--force"}));
    return check_not_mounted(path, options.file);
}

Result<Report> checkpoint_get(const Context& context, const CheckpointOptions& options) {
    const DataOutputGuard guard(options.file == "-");
    TRY_VOID(proto::check_checkpoint_name(options.name));
    TRY_VOID(check_download_target(context, options));
    TRY(connection, connect(context));

    auto downloaded = client::download_newest(connection.client, options.name, [&](const Checkpoint& checkpoint) {
        return download_checkpoint(context, connection.client, checkpoint, options);
    });
    if (!downloaded && is_interrupted()) return interrupted_error();
    // A reader such as `head` may close the pipe. The framework reports any other failure to write.
    if (!downloaded && downloaded.error().code == Errc::closed) return Report();
    // Without a checkpoint, a new replica of the application cannot recover the trimmed records.
    if (!downloaded && downloaded.error().code == Errc::not_found)
        return error(Errc::not_found, downloaded.error().message,
                     "run raftctl checkpoint put FILE --name NAME --upto LSN from an application instance that has "
                     "read the trimmed records");
    TRY(newest, std::move(downloaded));
    if (!newest) return error(Errc::not_found, "there is no checkpoint", "raftctl tail --from first");

    // The report is printed after the guard has ended, so this note cannot be part of it.
    const std::string next_step = add_cluster_flag(context, fmt::format("raftctl tail --from {} -f", newest->upto + 1));
    print_note(context, fmt::format("checkpoint for LSN {}; continue with: {}", newest->upto, next_step));
    return Report(checkpoint_to_json(*newest));
}

Result<Report> checkpoint_list(const Context& context) {
    TRY(connection, connect(context));
    TRY(checkpoints, connection.client.checkpoints());

    Report report = Report::list("checkpoints", checkpoints, checkpoint_to_json);
    for (const Checkpoint& checkpoint : checkpoints) {
        const std::string progress =
            checkpoint.is_complete ? "" : fmt::format("  ({} so far)", format_bytes(checkpoint.received_bytes));
        const std::string name = checkpoint.name.empty() ? "" : "  name " + checkpoint.name;
        report.line("LSN {}  {}{}{}", checkpoint.upto, format_bytes(checkpoint.size), progress, name);
    }
    if (checkpoints.empty()) report.note("there are no checkpoints");
    return report;
}

Result<Report> checkpoint_delete(const Context& context, const CheckpointOptions& options) {
    const auto location = parse_location_argument(options.upto);
    if (!location || !location->number())
        return error(Errc::bad_input, fmt::format("invalid value `{}` for LSN: expected a number", options.upto),
                     "raftctl checkpoint list");
    const Lsn upto = as_lsn(*location->number());

    TRY(connection, connect(context));
    client::Leader& leader = client::leader_of(connection.client);
    TRY(list, client::list_checkpoints(leader, client::unless_zero(options.name), upto));
    const std::vector<Checkpoint>& selected = list.checkpoints;
    if (selected.empty())
        return error(Errc::not_found, fmt::format("there is no checkpoint for LSN {}", upto),
                     "raftctl checkpoint list");
    if (options.name.empty() && !selected.front().name.empty())
        return error(Errc::bad_input, "the checkpoints belong to the application " + selected.front().name,
                     "to delete a checkpoint of that application, pass its name with --name");

    const std::string subject = fmt::format(
        "the {} for LSN {}", newest_checkpoint(selected) != nullptr ? "checkpoint" : "incomplete upload", upto);
    if (auto end = confirm(context, connection.cluster, options.confirm, "delete " + subject)) return *end;

    TRY_VOID(client::delete_checkpoints(leader, selected));

    // Only the checkpoints that the user has confirmed were deleted, and an application may have stored another.
    const auto remaining = client::list_checkpoints(leader, std::nullopt, upto);
    if (!remaining) return explain_failure(remaining.error(), subject + " is gone, but ");
    if (!remaining->checkpoints.empty())
        return error(Errc::conflict, subject + " is gone, but that LSN has a new checkpoint or upload",
                     "raftctl checkpoint list");

    Report report(Json::object().add("upto", upto).add("deleted", true));
    report.summary("deleted " + subject + "\n");
    return report.note("its data can stay on disk until records that were appended after it are erased", Formats::all);
}

}  // namespace

void add_checkpoint(Command& raftctl) {
    Command& checkpoint =
        raftctl.add_subcommand({.name = "checkpoint",
                                .arguments = "put|get|list|...",
                                .group = "retention",
                                .summary = "store application state to replace old records",
                                .examples = "raftctl checkpoint put state.bin --name shop --upto 1042\n"
                                            "raftctl checkpoint get state.bin --name shop"});

    Command& put = checkpoint.add_subcommand(
        {.name = "put",
         .summary = "store FILE in the cluster's only series of checkpoints",
         .examples = "raftctl checkpoint put state.bin --name shop --upto 1042\n"
                     "raftctl checkpoint put state.bin --name shop --upto 1042 --trim --yes"});
    CheckpointOptions& options = put.set_handler(checkpoint_put);
    put.add_string("FILE", options.file, "file containing the state, or `-` for standard input").required();
    put.add_string("--name NAME", options.name, kCheckpointNameHelp).required();
    put.add_string("--upto LSN", options.upto, "LSN of the last record included in the state").required();
    put.add_flag("--trim", options.trim,
                 "after confirmation, verify the stored checkpoint and delete the records up to LSN or the first hold");
    put.add_confirm_flags(options.confirm);

    Command& get = checkpoint.add_subcommand({.name = "get",
                                              .summary = "download the cluster's newest checkpoint",
                                              .examples = "raftctl checkpoint get state.bin --name shop\n"
                                                          "raftctl checkpoint get --name shop > state.bin"});
    CheckpointOptions& get_options = get.set_handler(checkpoint_get, {.file = "-"});
    get.add_string("FILE", get_options.file, "file to create; default or `-`: standard output");
    get.add_string("--name NAME", get_options.name, kCheckpointNameHelp).required();
    get.add_flag("--force", get_options.force, "replace FILE if it exists");

    checkpoint
        .add_subcommand({.name = "list",
                         .summary = "list checkpoints and uploads in progress",
                         .examples = "raftctl checkpoint list\nraftctl checkpoint list -o json"})
        .set_handler(checkpoint_list);

    Command& remove = checkpoint.add_subcommand({.name = "delete",
                                                 .summary = "delete a checkpoint or an incomplete upload",
                                                 .examples = "raftctl checkpoint delete 1042 --name shop --dry-run\n"
                                                             "raftctl checkpoint delete 1042 --name shop --yes"});
    CheckpointOptions& remove_options = remove.set_handler(checkpoint_delete);
    remove.add_string("LSN", remove_options.upto, "the checkpoint's LSN, as checkpoint list shows it").required();
    remove.add_string("--name NAME", remove_options.name,
                      "the application's name; required if the checkpoints have one");
    remove.add_confirm_flags(remove_options.confirm);
}

}  // namespace raftd::cli
