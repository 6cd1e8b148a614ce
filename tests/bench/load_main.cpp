// Runs one measurement against a running member and prints the result as one line of JSON.
//
// usage: bench_load append|tail --address HOST:PORT [--in-flight N] [--connections N] [--bytes N]
//        [--rate N] [--seconds S] [--warm-up S] [--seed N] [--protocol wire|client|unbatched|http|etcd|nats]
//        [--kill PID] [--count N] [--topics N] [--topic-prefix TEXT] [--conditional 1 | --atomic 1]
//        [--key-conditions 1] [--ids 1]
//        bench_load read --address HOST:PORT [--topic NAME] [--scan 1]
//        bench_load cycle --address HOST:PORT --topics N
#include <cstring>

#include "tests/bench/arguments.h"

int main(int argc, char** argv) {
    using namespace raftd::bench;
    if (argc < 4) {
        std::fputs("usage: bench_load append|tail|read|cycle --address HOST:PORT [--in-flight N] ...\n", stderr);
        return 2;
    }
    const Arguments arguments(argc, argv, 2);
    const LoadOptions options = arguments.load_options();
    if (std::strcmp(argv[1], "cycle") == 0) {
        const std::string error = run_topic_cycle(options);
        return print_result("{\"error\":\"" + error + "\"}", error);
    }
    if (std::strcmp(argv[1], "read") == 0) {
        TailResult result =
            run_read(options.address, arguments.text("--topic", ""), arguments.number("--scan", 0) != 0);
        return print_result(to_json(result), result.error);
    }
    if (std::strcmp(argv[1], "tail") == 0) {
        TailResult result = run_tail(options.address);
        return print_result(to_json(result), result.error);
    }
    LoadResult result = run_load(options);
    return print_result(to_json(options, result), result.error);
}
