// Runs a fuzz target without a fuzzer: over the files of its corpus, and over damaged copies of them (each
// byte changed, each prefix), so that every build's tests keep the targets alive. Exits by signal on a
// finding.
//
// usage: fuzz_replay TARGET FOLDER
#include <cstdint>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <map>
#include <string>
#include <vector>

#include "fuzz_targets.inc"  // all of them, each under a name of its own: cmake/fuzz.cmake

namespace {

using Target = int (*)(const uint8_t* data, size_t size);

const std::map<std::string, Target> kTargets{
#define FUZZ_TARGET(name) {#name, fuzz_##name},
    FUZZ_TARGETS(FUZZ_TARGET)};

void run(Target target, const std::vector<uint8_t>& bytes) {
    const std::vector<uint8_t> copy(bytes);  // its own allocation: a sanitizer sees one byte too many
    target(copy.data(), copy.size());
}

void run_with_corruptions(Target target, std::vector<uint8_t> bytes) {
    run(target, bytes);
    for (size_t at = 0; at < bytes.size(); ++at) {
        run(target, {bytes.begin(), bytes.begin() + static_cast<std::ptrdiff_t>(at)});
        const uint8_t original = bytes[at];
        for (const int mask : {0x01, 0x80, 0xff}) {
            bytes[at] = static_cast<uint8_t>(original ^ mask);
            run(target, bytes);
        }
        bytes[at] = original;
    }
}

}  // namespace

int main(int argc, char** argv) {
    const auto target = argc == 3 ? kTargets.find(argv[1]) : kTargets.end();
    if (target == kTargets.end()) return 2;
    int inputs = 0;
    for (const auto& entry : std::filesystem::directory_iterator(argv[2])) {
        std::ifstream in(entry.path(), std::ios::binary);
        const std::string text((std::istreambuf_iterator<char>(in)), {});
        run_with_corruptions(target->second, {text.begin(), text.end()});
        ++inputs;
    }
    std::printf("%d inputs, each damaged at every byte and cut at every length\n", inputs);
    return inputs > 0 ? 0 : 1;
}
