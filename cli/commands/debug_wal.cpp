// `raftctl debug wal` lists the contents of log segments, and prints each segment as soon as it is read.
#include <filesystem>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/local/local_member.h"
#include "wal/dump.h"
#include "wal/format.h"

namespace raftd::cli {
namespace {

struct DebugWalOptions {
    std::string file;
};

/// Returns the segment files at `path`, in log order. `path` is a segment file, a wal/ directory or a data
/// directory.
Result<std::vector<std::string>> list_segment_files(io::Files& files, std::string path) {
    std::error_code ec;
    if (!std::filesystem::is_directory(path, ec)) {
        TRY(file, follow_argument(path));
        return std::vector<std::string>{file};
    }

    while (path.size() > 1 && path.ends_with('/')) path.pop_back();
    if (std::filesystem::is_directory(path + "/wal", ec)) path += "/wal";

    std::vector<std::string> paths;
    int err = 0;
    for (const std::string& name : files.list(path, err))
        if (wal::parse_segment_name(name)) paths.push_back(path + "/" + name);
    if (paths.empty())
        return error(Errc::not_found, "no segment files found in " + path, "raftctl debug wal MEMBER/data");
    return paths;
}

Result<ExitCode> debug_wal(const Context& context, const DebugWalOptions& options) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    wal::DumpFormat form = context.output == Output::text ? wal::DumpFormat::text : wal::DumpFormat::jsonl;
    if (context.output == Output::json)
        return error(Errc::bad_input, "-o json is not supported because a segment is printed as a stream",
                     "raftctl debug wal FILE -o jsonl");

    TRY(resolved, resolve_data_path(context, options.file));
    TRY(paths, list_segment_files(files, resolve_data_dir(resolved)));

    uint64_t corruptions = 0;
    for (const std::string& path : paths) {
        TRY(dumped, wal::dump_segment(files, path, form));
        write_stdout(dumped.text);
        if (is_interrupted()) return ExitCode::interrupted;
        corruptions += dumped.corruption_count;
    }

    if (corruptions == 0) return finish_output(ExitCode::success);
    return finish_output(fail(context, error(Errc::damaged, fmt::format("{}: {} found", options.file,
                                                                        format_count(corruptions, "corruption")))));
}

}  // namespace

void add_debug_wal(Command& debug) {
    Command& wal = debug.add_subcommand({.name = "wal",
                                         .summary = "list a log segment's groups and entries, and report corruption",
                                         .examples = "raftctl debug wal n1/data/wal/0000000000000001.wal\n"
                                                     "raftctl debug wal FILE -o jsonl",
                                         .is_local = true});
    wal.add_string("FILE", wal.set_handler(debug_wal).file,
                   "a segment file, or a member name or data directory to list all of its segments")
        .required();
}

}  // namespace raftd::cli
