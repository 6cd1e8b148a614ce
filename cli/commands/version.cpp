// `raftctl version`: prints the version of raftctl.
#include "cli/framework/flags.h"

namespace raftd::cli {
namespace {

Result<Report> run_version(const Context&) {
    return Report(Json::object().add("version", RAFTD_VERSION)).data("raftctl " RAFTD_VERSION "\n");
}

}  // namespace

void add_version(Command& raftctl) {
    raftctl
        .add_subcommand({.name = "version",
                         .group = "about",
                         .summary = "print the version of this program",
                         .examples = "raftctl version\nraftctl version -o json"})
        .set_handler(run_version);
}

}  // namespace raftd::cli
