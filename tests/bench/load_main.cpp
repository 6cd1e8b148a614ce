// Runs one measurement against a running member and prints the result as one line of JSON.
//
// usage: bench_load append|tail --address HOST:PORT [--in-flight N] [--connections N] [--bytes N]
//        [--rate N] [--seconds S] [--warm-up S] [--seed N] [--protocol wire|client|unbatched|etcd|nats] [--kill PID]
#include <cstring>

#include "tests/bench/arguments.h"

int main(int argc, char** argv) {
    using namespace raftd::bench;
    if (argc < 4) {
        std::fputs("usage: bench_load append|tail --address HOST:PORT [--in-flight N] ...\n", stderr);
        return 2;
    }
    LoadOptions options = Arguments(argc, argv, 2).load_options();
    if (std::strcmp(argv[1], "tail") == 0) {
        TailResult result = run_tail(options.address);
        return print_result(to_json(result), result.error);
    }
    LoadResult result = run_load(options);
    return print_result(to_json(options, result), result.error);
}
