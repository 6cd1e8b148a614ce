#include "cli/text/input_files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

namespace raftd::cli {

Result<uint64_t> bytes_of(const std::vector<std::string>& files) {
    uint64_t bytes = 0;
    bool known = true;
    for (const std::string& file : files) {
        struct stat facts {};
        if (file == "-") {
            known = false;
            continue;
        }
        const bool there = ::access(file.c_str(), R_OK) == 0 && ::stat(file.c_str(), &facts) == 0;
        if (!there || S_ISDIR(facts.st_mode))
            return os_error(Errc::bad_input, "can't read " + file, there ? EISDIR : errno);
        known &= S_ISREG(facts.st_mode);
        bytes += static_cast<uint64_t>(facts.st_size);
    }
    return known ? bytes : 0;
}

void mention_file(const Context& context, const std::vector<std::string>& records) {
    for (const std::string& record : records) {
        struct stat facts {};
        if (::stat(record.c_str(), &facts) != 0 || !S_ISREG(facts.st_mode)) continue;
        note(context, "the name " + record + " was appended, not what is in that file");
        return note_hint(context, "raftctl append --file " + shell_word(record));
    }
}

}  // namespace raftd::cli
