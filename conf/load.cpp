#include "conf/load.h"

#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstring>
#include <filesystem>

#include "base/byte_order_mark.h"
#include "base/format.h"
#include "base/shell_quote.h"
#include "base/uuid.h"
#include "conf/config_index.h"
#include "conf/settings_table.h"
#include "conf/toml_reader.h"
#include "conf/units.h"

namespace raftd::conf {

// Daemons reload some of these files while serving requests, so a huge file must not stall them.
constexpr size_t kTextBytesMax = 16u << 20;

bool is_own_descriptor(const std::string& path) {
    return path == "/dev/stdin" || std::filesystem::path(path).parent_path() == "/dev/fd";
}

static Error read_error(const std::string& path, int err) {
    if (err == EACCES)
        return os_error(Errc::denied, "cannot read " + path, err, "run the command as the file's owner or as root");
    return os_error(err == ENOENT ? Errc::not_found : Errc::io, "cannot read " + path, err);
}

Result<std::string> read_text_file(const std::string& path) {
    // Another user could put a FIFO or a link to a terminal at the path, which would block readers forever.
    const bool may_wait = is_own_descriptor(path);
    std::error_code ignored;
    const bool is_special =
        std::filesystem::is_other(path, ignored) && std::filesystem::canonical(path, ignored) != "/dev/null";
    if (is_special && !may_wait)
        return error(Errc::io, fmt::format("cannot read {}: the file is a pipe, socket or device", path));

    const int fd = ::open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOCTTY | (may_wait ? 0 : O_NONBLOCK));
    if (fd < 0) return read_error(path, errno);

    std::string content;
    std::array<char, 64 << 10> buffer;
    int err = 0;
    while (err == 0 && content.size() <= kTextBytesMax) {
        const ssize_t count = ::read(fd, buffer.data(), buffer.size());
        if (count == 0) break;
        if (count > 0) content.append(buffer.data(), static_cast<size_t>(count));
        if (count < 0 && errno != EINTR) err = errno;
    }
    ::close(fd);

    if (err != 0) return read_error(path, err);
    if (content.size() > kTextBytesMax)
        return error(Errc::bad_input, fmt::format("cannot read {}: the file is larger than 16 MiB", path));
    if (is_utf16(content))
        return error(Errc::bad_input, fmt::format("cannot read {}: the file {}", path, kUtf16Problem),
                     "save the file as UTF-8");
    return std::string(strip_utf8_mark(content));
}

Error problems_to_error(const std::vector<Problem>& problems) {
    const Problem& first = problems.front();
    std::string message = first.location + ": " + first.message, hint = first.hint;
    const size_t more = problems.size() - 1;
    if (more != 0) message += fmt::format(" (and {} more)", more);

    const std::string file = first.location.substr(0, first.location.find(':'));
    if (hint.empty())
        hint = more == 0 ? "correct it in " + file
                         : shell_join({"raftctl", "config", "check", file}) + " lists all errors";
    return error(Errc::bad_input, std::move(message), std::move(hint));
}

Result<NodeSettings> load_node_settings(const std::string& path) {
    return load_file<NodeSettings>(path, [](auto&... arguments) { return parse_node_settings(arguments...); });
}

Result<ClusterSpec> load_complete_cluster_spec(const std::string& path) {
    return load_file<ClusterSpec>(path, parse_cluster_spec);
}

std::string resolve_relative_to_file(const std::string& file, const std::string& path) {
    std::error_code ec;
    std::filesystem::path dir = std::filesystem::absolute(file, ec).parent_path();
    std::string resolved = (dir / path).lexically_normal().string();
    while (resolved.size() > 1 && resolved.back() == '/') resolved.pop_back();
    return resolved;
}

std::string render_node_toml(const NodeSettings& settings) {
    std::string text =
        "# Settings of one member of a raftd cluster. Commented lines show the defaults.\n"
        "# `raftctl config check` reports all errors, and `raftctl config show` prints all values.\n"
        "format = 1\n";

    std::string_view section;
    for (const Setting& setting : settings_table()) {
        if (setting.section != section) {
            section = setting.section;
            text += "\n[" + std::string(section) + "]\n";
        }

        std::string value = format_setting_value(setting, settings);
        bool is_default = !setting.is_required && value == format_setting_default(setting);
        std::string line = (is_default ? "# " : "") + std::string(setting.key) + " = " + value;
        line.resize(std::max<size_t>(line.size() + 2, 38), ' ');
        std::string range = describe_range(setting);
        text += line + "# " + std::string(setting.description) + (range.empty() ? "" : " (" + range + ")") + "\n";
    }
    return text;
}

std::string render_cluster_toml(const ClusterSpec& spec) {
    std::string text =
        "# The desired membership of a raftd cluster. Keep this file identical on every machine. Edits are "
        "not applied automatically.\n"
        "format = 1\n\n[cluster]\n";
    text += "name = " + toml_quote(spec.name) + "\n";
    text += "id = " + toml_quote(to_hex(spec.id)) + "\n";
    if (has_config_index(spec)) text += "config_index = " + std::to_string(spec.config_index) + "\n";

    for (const MemberSpec& member : spec.members) {
        text += "\n[[member]]\n";
        if (member.id != NodeId{}) text += "id = " + std::to_string(raw(member.id)) + "\n";
        text += "name = " + toml_quote(member.name) + "\n";
        text += "peer = " + toml_quote(member.peer) + "\n";
        text += "client = " + toml_quote(member.client) + "\n";
        if (!member.http.empty()) text += "http = " + toml_quote(member.http) + "\n";
        if (!member.kafka.empty()) text += "kafka = " + toml_quote(member.kafka) + "\n";
        text += std::string("role = ") + (member.learner ? "\"learner\"" : "\"voter\"") + "\n";
        text += "priority = " + std::to_string(member.priority) + "\n";
        if (!member.data.empty()) text += "data = " + toml_quote(member.data) + "\n";
    }
    return text;
}

const MemberSpec* find_member(const ClusterSpec& spec, std::string_view name) {
    for (const MemberSpec& member : spec.members)
        if (member.name == name) return &member;
    return nullptr;
}

}  // namespace raftd::conf
