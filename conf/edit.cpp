// Edits use the source positions from the TOML parser, and replace only whole lines or a value within a line.
#include "conf/edit.h"

#include <toml++/toml.h>
#include <algorithm>
#include <set>

#include "base/format.h"
#include "base/layout.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/settings_table.h"
#include "conf/units.h"

namespace raftd::conf {
namespace {

std::vector<std::string> split_lines(const std::string& text) {
    std::vector<std::string> lines;
    for (size_t offset = 0; offset < text.size();) {
        size_t end = text.find('\n', offset);
        end = end == std::string::npos ? text.size() : end + 1;
        lines.push_back(text.substr(offset, end - offset));
        offset = end;
    }
    return lines;
}

bool is_table_header(const std::string& line) {
    size_t first = line.find_first_not_of(" \t");
    return first != std::string::npos && line[first] == '[';
}
bool is_blank_or_comment(const std::string& line) {
    size_t first = line.find_first_not_of(" \t\r\n");
    return first == std::string::npos || line[first] == '#';
}

class TomlEditor {
public:
    TomlEditor(const std::string& text, const toml::table& root) : lines_(split_lines(text)), root_(root) {}

    void set_config_index(uint64_t index) {
        if (const toml::table* cluster = root_["cluster"].as_table())
            set(*cluster, "config_index", std::to_string(index));
    }

    /// Rewrites the keys that differ. A block without an ID describes a new member, so its omitted keys are
    /// filled in as well.
    void set_member(const toml::table& block, const MemberSpec& before, const MemberSpec& desired) {
        const std::string id = std::to_string(raw(desired.id)), priority = std::to_string(desired.priority);
        const std::string role = desired.learner ? "\"learner\"" : "\"voter\"";
        const bool is_new_member = before.id == NodeId{} && desired.id != NodeId{};
        auto differs = [&](const char* key, bool changed) {
            return changed || (is_new_member && !block.contains(key));
        };

        if (before.id != desired.id) set(block, "id", id);
        if (before.name != desired.name) set(block, "name", toml_quote(desired.name));
        if (before.peer != desired.peer) set(block, "peer", toml_quote(desired.peer));
        if (differs("client", before.client != desired.client)) set(block, "client", toml_quote(desired.client));
        if (differs("role", before.learner != desired.learner)) set(block, "role", role);
        if (differs("priority", before.priority != desired.priority)) set(block, "priority", priority);
        if (before.data != desired.data) set(block, "data", toml_quote(desired.data));
        for (const ListenerKey& key : kListenerKeys)
            if (before.*key.address != desired.*key.address) set(block, key.name, toml_quote(desired.*key.address));
    }

    /// Removes the block and the blank lines before it. Keeps the comments that precede the next block.
    void remove_member(const toml::table& block) {
        size_t first = line_of(block.source()), end = first + 1;
        while (end < lines_.size() && !is_table_header(lines_[end])) ++end;
        while (end > first + 1 && is_blank_or_comment(lines_[end - 1])) --end;
        while (first > 0 && lines_[first - 1].find_first_not_of(" \t\r\n") == std::string::npos) --first;
        for (size_t i = first; i < end; ++i) removed_lines_.insert(i);
    }

    void add_member(const MemberSpec& member) {
        ClusterSpec single;
        single.members.push_back(member);
        std::string rendered = render_cluster_toml(single);
        appended_ += "\n" + rendered.substr(rendered.find("[[member]]"));
    }

    void set_string(const StringSetting& setting) {
        const std::string value = toml_quote(setting.value);
        if (const toml::table* section = setting.section.empty() ? &root_ : root_[setting.section].as_table())
            set(*section, setting.key, value);
        else
            appended_ += fmt::format("\n[{}]\n{} = {}\n", setting.section, setting.key, value);
    }

    std::string text() const {
        std::string result;
        for (size_t i = 0; i < lines_.size(); ++i)
            if (!removed_lines_.contains(i)) result += lines_[i];
        if (!appended_.empty() && !result.empty() && result.back() != '\n') result += '\n';
        return result + appended_;
    }

private:
    static size_t line_of(const toml::source_region& region) { return region.begin.line - 1; }

    /// Returns the line after which to insert a missing key. Member keys keep the order in which `raftctl
    /// init` writes them.
    static size_t find_insertion_line(const toml::table& table, std::string_view key) {
        static constexpr std::string_view kOrder[] = {"id",    "name", "peer",     "client", "http",
                                                      "kafka", "role", "priority", "data"};
        size_t line = line_of(table.source());
        for (std::string_view other : kOrder) {
            if (other == key) return line;
            if (const toml::node* node = table.get(other)) line = std::max(line, line_of(node->source()));
        }
        return line_of(table.source());
    }

    void set(const toml::table& table, std::string_view key, const std::string& value) {
        const toml::node* node = table.get(key);
        if (node == nullptr) {
            std::string& previous_line = lines_[find_insertion_line(table, key)];
            const char* end = previous_line.ends_with("\r\n") ? "\r\n" : "\n";
            if (!previous_line.ends_with('\n')) previous_line += '\n';
            previous_line += std::string(key) + " = " + value + end;
            return;
        }

        const toml::source_region& region = node->source();
        std::string& line = lines_[line_of(region)];
        const size_t begin = column_to_offset(line, region.begin.column);
        line.replace(begin, column_to_offset(line, region.end.column) - begin, value);
    }

    /// Converts a column, which counts UTF-8 characters from 1, to a byte offset.
    static size_t column_to_offset(const std::string& line, size_t column) {
        size_t offset = 0;
        for (size_t current_column = 1; offset < line.size() && current_column < column; ++current_column)
            for (++offset; offset < line.size() && (line[offset] & '\xc0') == '\x80';) ++offset;
        return offset;
    }

    std::vector<std::string> lines_;
    const toml::table& root_;
    std::set<size_t> removed_lines_;
    std::string appended_;
};

/// Returns the member of `spec` that will occupy `block`: the member with the same ID, or else a new member
/// with the same name. Returns nullptr if the block must be removed.
const MemberSpec* find_member_for_block(const ClusterSpec& before, const MemberSpec& block, const ClusterSpec& spec) {
    auto has_member = [](const ClusterSpec& cluster, NodeId id) {
        return std::ranges::any_of(cluster.members, [&](const MemberSpec& member) { return member.id == id; });
    };
    const bool keeps_id = block.id != NodeId{} && has_member(spec, block.id);
    for (const MemberSpec& member : spec.members)
        if (keeps_id ? member.id == block.id
                     : member.name == block.name && (member.id == NodeId{} || !has_member(before, member.id)))
            return &member;
    return nullptr;
}

}  // namespace

Result<std::string> edit_cluster_toml(const std::string& text, const ClusterSpec& spec) {
    std::vector<Problem> problems;
    ClusterSpec before = parse_cluster_spec(text, layout::kClusterFile, problems);
    if (!problems.empty()) return problems_to_error(problems);

    toml::table root = toml::parse(text);  // cannot throw: the text was parsed above
    TomlEditor editor(text, root);
    if (before.config_index != spec.config_index) editor.set_config_index(spec.config_index);

    std::set<const MemberSpec*> written;
    const toml::array& blocks = *root["member"].as_array();
    for (size_t i = 0; i < before.members.size(); ++i) {
        const toml::table& block = *blocks[i].as_table();
        const MemberSpec* desired = find_member_for_block(before, before.members[i], spec);
        if (desired == nullptr)
            editor.remove_member(block);
        else
            editor.set_member(block, before.members[i], *desired);
        written.insert(desired);
    }

    for (const MemberSpec& member : spec.members)
        if (!written.contains(&member)) editor.add_member(member);

    // The editor works on lines, and can misjudge an unusual layout. Its result therefore counts only if it parses to
    // the desired membership.
    std::string edited = editor.text();
    const ClusterSpec after = parse_cluster_spec(edited, layout::kClusterFile, problems);
    if (problems.empty() && after.config_index == spec.config_index &&
        std::ranges::is_permutation(after.members, spec.members))
        return edited;

    // The layout is to blame only if the same members are valid in the usual layout. The line of a problem is omitted,
    // because it is not a line of the user's file.
    problems.clear();
    parse_cluster_spec(render_cluster_toml(spec), layout::kClusterFile, problems);
    if (!problems.empty()) return error(Errc::bad_input, problems.front().message, problems.front().hint);
    return error(Errc::bad_input, "cluster.toml is valid, but its layout cannot be edited automatically",
                 "write each member as a [[member]] block with one setting per line, as raftctl init does");
}

Result<std::string> edit_node_toml(const std::string& text, const StringSetting& setting) {
    std::vector<Problem> problems;
    parse_node_settings(text, layout::kSettingsFile, problems);
    if (!problems.empty()) return problems_to_error(problems);

    const toml::table root = toml::parse(text);  // cannot throw: the text was parsed above
    TomlEditor editor(text, root);
    editor.set_string(setting);

    std::string edited = editor.text();
    parse_node_settings(edited, layout::kSettingsFile, problems);
    if (!problems.empty()) return problems_to_error(problems);
    return edited;
}

}  // namespace raftd::conf
