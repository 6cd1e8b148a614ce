// `raftctl checkpoint`: the application's state for a prefix of the log.
#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <memory>

#include "base/checksum.h"
#include "cli/cluster/loss.h"
#include "cli/files/files.h"
#include "cli/files/unfinished.h"
#include "cli/text/flags.h"
#include "snapshot/sha256.h"

namespace raftd::cli {
namespace {

struct CheckpointOptions {
    std::string file{};  // `-`: standard input or output
    uint64_t upto = 0;
    bool trim = false;     // put: then the records up to there go
    bool force = false;    // get: replaces the file
    Consent consent = {};  // of that
};

using snapshot::Sha256;

struct Closer {
    void operator()(std::FILE* file) const { std::fclose(file); }
};
using File = std::unique_ptr<std::FILE, Closer>;

Error file_error(const std::string& path, const char* what) {
    return os_error(errno == ENOENT ? Errc::not_found : Errc::io, path + ": " + what, errno);
}

Error interrupted_error() { return error(Errc::failed, "interrupted"); }

/// An upload reads its file twice, and standard input gives its bytes once. No name is left of the copy.
Result<File> copy_of_input() {
    const char* named = std::getenv("TMPDIR");
    const std::string folder = named == nullptr || *named == '\0' ? "/tmp" : named;
    auto no_copy = [&folder] {
        return os_error(
            Errc::io, "standard input can't be copied to " + folder, errno,
            "TMPDIR names another folder for the copy; a file that is given by its name needs none");
    };
    std::string name = folder + "/raftctl-XXXXXX";
    const int descriptor = ::mkostemp(name.data(), O_CLOEXEC);
    if (descriptor < 0) return no_copy();
    remove_file(name);
    File copy(::fdopen(descriptor, "w+b"));
    std::vector<std::byte> block(1u << 20);
    for (;;) {
        pollfd waiting[] = {{STDIN_FILENO, POLLIN, 0}, {interrupt_fd(), POLLIN, 0}};
        ::poll(waiting, 2, -1);
        if (interrupted()) return interrupted_error();
        const ssize_t count = ::read(STDIN_FILENO, block.data(), block.size());
        if (count < 0 && (errno == EINTR || errno == EAGAIN)) continue;
        if (count < 0) return file_error("standard input", "can't be read");
        const auto bytes = static_cast<size_t>(count);
        if (std::fwrite(block.data(), 1, bytes, copy.get()) != bytes) return no_copy();
        if (count != 0) continue;
        if (std::fflush(copy.get()) != 0) return no_copy();
        if (std::ftell(copy.get()) == 0)  // and with --trim its records would be gone
            return error(Errc::bad_input,
                         "standard input is empty: what should write the state may have failed",
                         "a state that is really empty can be given as an empty file");
        std::rewind(copy.get());
        return copy;
    }
}

std::string hex_of(const Sha256& sum) {
    std::string text;
    for (std::byte byte : sum) {
        char digits[3];
        std::snprintf(digits, sizeof digits, "%02x", static_cast<unsigned>(byte));
        text += digits;
    }
    return text;
}

/// A file that is hashed first and then read again. A read fails if the file has changed in between, because
/// the uploaded checkpoint would not match its SHA-256.
class HashedFile {
public:
    static Result<HashedFile> open(const std::string& path) {
        HashedFile file(path);
        if (path == "-") {
            TRY(copy, copy_of_input());
            file.file_ = std::move(copy);
        } else {
            file.file_.reset(std::fopen(path.c_str(), "rb"));
        }
        if (!file.file_) return file_error(path, "can't be read");
        snapshot::Sha256Hasher hasher;
        while (file.read_block()) {
            hasher.add(file.left_);
            file.size_ += file.left_.size();
            file.checksums_.push_back(checksum(file.left_));
        }
        if (std::ferror(file.file_.get()) != 0 || std::fseek(file.file_.get(), 0, SEEK_SET) != 0)
            return file_error(path, "can't be read");
        file.sha256_ = hasher.result();
        return file;
    }
    uint64_t size() const { return size_; }
    const Sha256& sha256() const { return sha256_; }

    /// The next bytes, from the beginning on. Requires: there are so many.
    Result<void> read(MutableBytes into) {
        while (!into.empty()) {
            if (left_.empty() && (!read_block() || checksum(left_) != checksums_[blocks_++]))
                return error(Errc::failed, path_ + " changed while it was read: nothing was stored");
            const size_t bytes = std::min(into.size(), left_.size());
            std::memcpy(into.data(), left_.data(), bytes);
            into = into.subspan(bytes);
            left_ = left_.subspan(bytes);
        }
        return {};
    }

private:
    explicit HashedFile(const std::string& path) : path_(path) {}
    bool read_block() {
        left_ = ByteView(block_).first(std::fread(block_.data(), 1, block_.size(), file_.get()));
        return !left_.empty();
    }

    std::string path_;
    File file_;
    uint64_t size_ = 0;
    Sha256 sha256_{};
    std::vector<uint64_t> checksums_;  // of the blocks
    size_t blocks_ = 0;                // read since
    std::vector<std::byte> block_ = std::vector<std::byte>(1u << 20);
    ByteView left_;  // of it
};

Json json_of(const client::Checkpoint& checkpoint) {
    return Json::object()
        .add("upto", raw(checkpoint.upto))
        .add("size", checkpoint.size)
        .add("sha256", hex_of(checkpoint.sha256))
        .add("id", checkpoint.id)
        .add("received", checkpoint.received)
        .add("whole", checkpoint.whole)
        .add("time_ms", checkpoint.time_ms);
}

const client::Checkpoint* newest_of(const std::vector<client::Checkpoint>& all) {
    const client::Checkpoint* newest = nullptr;
    for (const client::Checkpoint& one : all)
        if (one.whole && (newest == nullptr || one.upto > newest->upto)) newest = &one;
    return newest;
}

/// After each hundredth of a large one.
void tell_progress(const Context& context, uint64_t& done, uint64_t more, uint64_t all) {
    constexpr uint64_t kLarge = 100u << 20;
    const uint64_t before = std::exchange(done, done + more);
    if (all >= kLarge && before * 100 / all != done * 100 / all)
        progress(context, text_of_bytes(done) + " of " + text_of_bytes(all));
}

/// Passes the stored bytes of a checkpoint to `write`, and fails if they do not match its SHA-256.
Result<void> download_verified(const Context& context, client::Client& client,
                               const client::Checkpoint& wanted,
                               const std::function<Result<void>(ByteView)>& write) {
    snapshot::Sha256Hasher hasher;
    uint64_t fetched = 0;
    TRY_VOID(client.get_checkpoint(wanted, [&](ByteView bytes) -> Result<void> {
        if (interrupted()) return interrupted_error();
        tell_progress(context, fetched, bytes.size(), wanted.size);
        hasher.add(bytes);
        return write(bytes);
    }));
    if (hasher.result() == wanted.sha256) return {};
    return error(Errc::damaged,
                 "the checkpoint for LSN " + std::to_string(raw(wanted.upto)) +
                     " doesn't match its SHA-256: it was damaged before it was uploaded",
                 "store a checkpoint for a later LSN");
}

/// Into a temporary file, renamed once it is complete and correct; or to standard output.
Result<void> fetch(const Context& context, client::Client& client, const client::Checkpoint& wanted,
                   const std::string& path) {
    std::optional<NewContent> file;
    if (path != "-") {
        TRY_VOID(check_place(folder_above(path), wanted.size));
        TRY(begun, NewContent::begin(path));
        file.emplace(std::move(begun));
    }
    TRY_VOID(download_verified(context, client, wanted, [&](ByteView bytes) -> Result<void> {
        if (!file && !write_out(as_text(bytes))) return error(Errc::closed, "the reader has gone");
        return file ? file->add(bytes) : Result<void>();
    }));
    return file ? file->finish() : Result<void>();
}

Exit checkpoint_put(const Context& context, const CheckpointOptions& options) {
    auto file = HashedFile::open(options.file);
    if (!file && interrupted()) return Exit::interrupted;
    if (!file) return fail(context, file.error());
    auto connected = connect(context);
    if (!connected) return connected.error();
    client::Client& client = connected->client;
    // Asked before anything is sent.
    auto loss =
        options.trim ? loss_by(client, {Lsn{options.upto + 1}, {}, Lsn{options.upto}}) : std::string();
    if (auto ended = refused(context, *connected, options.consent, loss)) return *ended;
    uint64_t sent = 0;
    auto done = client.put_checkpoint(Lsn{options.upto}, file->size(), file->sha256(),
                                      [&](MutableBytes into) -> Result<void> {
                                          if (interrupted()) return interrupted_error();
                                          tell_progress(context, sent, into.size(), file->size());
                                          return file->read(into);
                                      });
    if (!done && interrupted()) return Exit::interrupted;
    if (!done) return fail_with_cluster(context, *connected, done.error());
    if (options.trim) {
        // The records cannot be brought back, so first read back the bytes that will replace them.
        auto verified = download_verified(context, client, *done, [](ByteView) { return Result<void>(); });
        if (!verified)
            return fail_with_cluster(context, *connected, verified.error(), "nothing was trimmed: ");
        auto trimmed = client.trim(Lsn{options.upto + 1});
        if (!trimmed) return fail_with_cluster(context, *connected, trimmed.error());
        if (trimmed->first <= Lsn{options.upto})
            note(context, "warning: cursor " + trimmed->held_by + " still needs the records from LSN " +
                              std::to_string(raw(trimmed->first)) + " on");
    }
    if (context.output != Output::text) print_json(json_of(*done));
    note(context, "checkpoint for LSN " + std::to_string(options.upto) + ": " + text_of_bytes(file->size()));
    return finish_output(context, Exit::done);
}

Exit checkpoint_get(const Context& context, const CheckpointOptions& options) {
    if (context.output != Output::text && options.file == "-")
        return fail(context, error(Errc::bad_input, "standard output can't take both the checkpoint and JSON",
                                   "raftctl checkpoint get state.bin -o json"));
    std::error_code fault;
    if (options.file != "-")  // before anything is fetched
        if (auto file = file_behind(options.file); !file) return fail(context, file.error());
    if (options.file != "-" && !options.force && std::filesystem::is_regular_file(options.file, fault))
        return fail(context,
                    error(Errc::conflict, options.file + " exists already", typed_with(context, "--force")));
    auto connected = connect(context);
    if (!connected) return connected.error();
    client::Client& client = connected->client;
    auto all = client.checkpoints();
    if (!all) return fail_with_cluster(context, *connected, all.error());
    const client::Checkpoint* newest = newest_of(*all);
    if (newest == nullptr) {
        auto log = client.retention();
        if (!log) return fail_with_cluster(context, *connected, log.error());
        Error none = error(Errc::not_found, "there is no checkpoint", "raftctl tail --from first");
        if (log->first > Lsn{1}) {  // a copy that begins without a state would lack these records for good
            none.what += ", and the records before LSN " + std::to_string(raw(log->first)) + " are gone";
            none.hint =
                "raftctl checkpoint put FILE --upto LSN, from a copy of the application that has read them";
        }
        return fail_with_cluster(context, *connected, none);
    }
    auto got = fetch(context, client, *newest, options.file);
    if (!got && interrupted()) return Exit::interrupted;
    if (!got && got.error().code == Errc::closed) return finish_output(context, Exit::done);
    if (!got) return fail_with_cluster(context, *connected, got.error());
    if (context.output != Output::text) print_json(json_of(*newest));
    note(context, "checkpoint for LSN " + std::to_string(raw(newest->upto)) +
                      "; continue with: raftctl tail --from " + std::to_string(raw(newest->upto) + 1) +
                      " -f");
    return finish_output(context, Exit::done);
}

Exit checkpoint_list(const Context& context) {
    auto connected = connect(context);
    if (!connected) return connected.error();
    auto all = connected->client.checkpoints();
    if (!all) return fail_with_cluster(context, *connected, all.error());
    std::string text;
    if (context.output == Output::text) {
        for (const client::Checkpoint& one : *all)
            text += "LSN " + std::to_string(raw(one.upto)) + "  " + text_of_bytes(one.size) +
                    (one.whole ? "" : "  (" + text_of_bytes(one.received) + " so far)") + "\n";
        if (all->empty()) note(context, "there is no checkpoint");
    } else if (context.output == Output::jsonl) {
        for (const client::Checkpoint& one : *all) text += json_of(one).line();
    } else {
        Json list = Json::array();
        for (const client::Checkpoint& one : *all) list.add(json_of(one));
        text = Json::object().add("checkpoints", list).line();
    }
    write_out(text);
    return finish_output(context, Exit::done);
}

}  // namespace

void add_checkpoint(Command& raftctl) {
    Command& checkpoint =
        raftctl.add({.name = "checkpoint",
                     .arguments = "put|get|list",
                     .group = "retention",
                     .summary = "keep the application's state in place of old records",
                     .examples = "raftctl checkpoint put state.bin --upto 1042 --trim --yes\n"
                                 "raftctl checkpoint get state.bin"});
    Command& put = checkpoint.add({.name = "put",
                                   .summary = "store FILE as the application's state after record LSN",
                                   .examples = "raftctl checkpoint put state.bin --upto 1042\n"
                                               "raftctl checkpoint put state.bin --upto 1042 --trim --yes"});
    CheckpointOptions& options = put.runs(checkpoint_put);
    put.text("FILE", options.file, "file with the state, or `-` for standard input").required();
    put.number("--upto LSN", options.upto, "the last record that the state includes", {1}).required();
    put.flag("--trim", options.trim,
             "then verify the stored checkpoint and, after confirmation, delete the records up to LSN");
    put.consent(options.consent);
    Command& get =
        checkpoint.add({.name = "get",
                        .summary = "fetch the newest checkpoint, into FILE or to standard output",
                        .examples = "raftctl checkpoint get state.bin\nraftctl checkpoint get > state.bin"});
    CheckpointOptions& got = get.runs(checkpoint_get, {.file = "-"});
    get.text("FILE", got.file, "a new file; default, or `-`: standard output");
    get.flag("--force", got.force, "replace FILE if it exists");
    checkpoint
        .add({.name = "list",
              .summary = "list checkpoints, and uploads in progress",
              .examples = "raftctl checkpoint list\nraftctl checkpoint list -o json"})
        .runs(checkpoint_list);
}

}  // namespace raftd::cli
