// Parses the configuration files with toml++, whose exceptions are caught here. Parsing continues after an
// invalid setting, so that one pass reports every problem with its position.
#include <toml++/toml.h>
#include <algorithm>
#include <filesystem>
#include <map>
#include <set>
#include <tuple>

#include "base/access_list.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "conf/config_index.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/settings_table.h"
#include "conf/toml_reader.h"
#include "conf/units.h"

namespace raftd::conf {
namespace {

constexpr uint64_t kMemberIdMax = uint64_t{1} << 32;  // IDs are never reused, so leave room above

/// Explains the most common syntax errors: mixing [table] with [[table]], a no-break space and an unquoted string.
/// Returns an empty string for any other error.
std::string explain_syntax_error(std::string_view text, const toml::parse_error& e) {
    const toml::source_position& position = e.source().begin;
    // lint: allow message-text. This is a message of toml++, which has no error codes.
    const bool is_redefinition = e.description().find("redefine") != std::string_view::npos;

    for (uint32_t line = 1; line < position.line; ++line)
        text.remove_prefix(std::min(text.find('\n') + 1, text.size()));
    const std::string_view line = text.substr(0, text.find('\n'));
    if (is_redefinition && line.starts_with("[["))
        return "an earlier table with this name uses single brackets; use [[ ]] for both";

    // Text that is copied from a web page has these, and they look like spaces.
    if (line.substr(0, line.find_first_of("\"'#")).find("\xc2\xa0") != line.npos)
        return "the line has a no-break space (U+00A0); replace it with an ordinary space";

    const size_t equals = line.find('=');
    if (is_redefinition || equals == line.npos) return {};
    std::string_view value = line.substr(equals + 1, line.find('#', equals) - equals - 1);
    const size_t begin = value.find_first_not_of(" \t"), end = value.find_last_not_of(" \t\r");
    if (begin == value.npos || value.find_first_of("\"'[{") != value.npos) return {};
    return fmt::format("strings must be quoted: \"{}\"", value.substr(begin, end + 1 - begin));
}

/// A visitor that stores one TOML value in its field of NodeSettings, or reports why the value is invalid.
class SettingReader {
public:
    SettingReader(const Setting& setting, const toml::node& node, NodeSettings& settings, ProblemReport& report)
        : setting_(setting), node_(node), settings_(settings), report_(report) {}

    void operator()(DurationField field) const {
        std::optional<std::string> text = require_string();
        if (!text) return;

        std::optional<Duration> value = parse_duration(*text);
        if (!value)
            return report_error(
                fmt::format("{} is not {} (units: us ms s m h d)", toml_quote(*text), describe_syntax(setting_)));
        if (check_range(static_cast<uint64_t>(value->ns))) field(settings_) = *value;
    }
    void operator()(BytesField field) const {
        std::optional<std::string> text = require_string();
        if (!text) return;

        std::optional<uint64_t> value = parse_bytes(*text);
        if (!value)
            return report_error(
                fmt::format("{} is not {} (units: KiB MiB GiB TiB)", toml_quote(*text), describe_syntax(setting_)));
        if (check_range(*value)) field(settings_) = *value;
    }
    void operator()(CountField field) const {
        std::optional<int64_t> value = node_.value_exact<int64_t>();
        if (!value) return report_error(describe_wrong_type());
        if (check_range(*value < 0 ? UINT64_MAX : static_cast<uint64_t>(*value)))
            field(settings_) = static_cast<uint32_t>(*value);
    }
    void operator()(BoolField field) const {
        std::optional<bool> value = node_.value_exact<bool>();
        if (!value) return report_error(describe_wrong_type());
        field(settings_) = *value;
    }
    void operator()(StringField field) const {
        std::optional<std::string> text = require_string();
        if (!text) return;

        if (!is_allowed_choice(*text))
            return report_error(fmt::format("{} must be {}", toml_quote(*text), describe_range(setting_)));
        if (setting_.is_required && text->empty()) return report_error("must not be empty");
        if (setting_.section == "listen" && setting_.choices.empty() && !parse_host_port(*text))
            return report_error(toml_quote(*text) + " is not an address like \"0.0.0.0:7101\"");
        field(settings_) = *text;
    }
    void operator()(ListField field) const {
        if (!node_.is_array()) return report_error(describe_wrong_type());
        for (const toml::node& item : *node_.as_array()) {
            const std::optional<int64_t> number = item.value_exact<int64_t>();
            const std::string text = number ? std::to_string(*number) : item.value_or(std::string());
            if (text.empty()) return report_error("each item must be a name in quotes or a number");
            field(settings_).push_back(text);
        }
    }

private:
    void report_error(const std::string& message) const {
        report_.add_at(node_.source(), setting_path(setting_), message);
    }
    std::string describe_wrong_type() const {
        return fmt::format("expected {}, not {}", describe_syntax(setting_), describe_type(node_));
    }
    std::optional<std::string> require_string() const {
        if (node_.is_string()) return node_.value<std::string>();
        std::string message = describe_wrong_type();
        if (std::optional<int64_t> number = node_.value_exact<int64_t>()) message += suggest_unit(*number);
        report_error(message);
        return std::nullopt;
    }
    /// Suggests the first unit that puts `number` within the allowed range. Returns an empty string if none
    /// does.
    std::string suggest_unit(int64_t number) const {
        std::vector<std::string_view> units = {"", "KiB", "MiB", "GiB"};
        if (std::holds_alternative<DurationField>(setting_.field)) units = {"ms", "s", "m"};
        for (std::string_view unit : units) {
            std::string text = std::to_string(number) + std::string(unit);
            auto duration = parse_duration(text);
            auto bytes = parse_bytes(text);
            uint64_t value = duration ? static_cast<uint64_t>(duration->ns) : bytes.value_or(0);
            const bool is_in_range = value >= setting_.min && value <= setting_.max;
            if (is_in_range && (duration || bytes)) return fmt::format("; write {} = \"{}\"", setting_.key, text);
        }
        return "";
    }
    bool check_range(uint64_t value) const {
        if (value >= setting_.min && value <= setting_.max) return true;
        report_error("must be " + describe_range(setting_));
        return false;
    }
    bool is_allowed_choice(std::string_view text) const {
        if (setting_.choices.empty()) return true;
        std::string_view rest = setting_.choices;
        while (!rest.empty()) {
            size_t bar = std::min(rest.find('|'), rest.size());
            if (rest.substr(0, bar) == text) return true;
            rest.remove_prefix(std::min(bar + 1, rest.size()));
        }
        return false;
    }

    const Setting& setting_;
    const toml::node& node_;
    NodeSettings& settings_;
    ProblemReport& report_;
};

const toml::node* find_node(const toml::table& root, const Setting& setting) {
    if (setting.section.empty()) return root.get(setting.key);
    const toml::table* section = root[setting.section].as_table();
    return section != nullptr ? section->get(setting.key) : nullptr;
}

void check_unknown_keys(const toml::table& root, ProblemReport& report) {
    std::vector<std::string_view> top = {"format"}, sections;
    for (const Setting& setting : settings_table()) {
        if (setting.section.empty()) top.push_back(setting.key);
        if (!setting.section.empty() && (sections.empty() || sections.back() != setting.section))
            sections.push_back(setting.section);
    }
    top.insert(top.end(), sections.begin(), sections.end());
    report.add_unknown_keys(root, "", top);

    for (std::string_view section : sections) {
        const toml::node* node = root.get(section);
        if (node == nullptr) continue;
        if (!node->is_table()) {
            report.add_at(node->source(), std::string(section),
                          fmt::format("must be a table, written as [{}]", section));
            continue;
        }

        std::vector<std::string_view> known;
        for (const Setting& setting : settings_table())
            if (setting.section == section) known.push_back(setting.key);
        report.add_unknown_keys(*node->as_table(), std::string(section) + ".", known);
    }
}

std::string describe_invalid_name(const std::string& name) {
    return toml_quote(name) + " is not a valid name; use letters, digits, '.', '_' and '-'";
}

/// Checks the constraints between settings. Reports a conflict at whichever setting appears in the file.
void check_consistency(const toml::table& root, const NodeSettings& settings, ProblemReport& report) {
    auto report_conflict = [&](std::string_view section, std::string_view key, std::string_view other,
                               const std::string& message) {
        const toml::node* node = root[section][key].node();
        if (node == nullptr) node = root[section][other].node();
        if (node != nullptr) report.add_at(node->source(), std::string(section) + "." + std::string(key), message);
    };

    const RaftSettings& raft = settings.raft;
    if (raft.election_timeout < raft.heartbeat_interval * 3)
        report_conflict(
            "raft", "election_timeout", "heartbeat_interval",
            fmt::format("is {}, which is less than 3 times raft.heartbeat_interval ({}): one late heartbeat "
                        "could depose a healthy leader; use at least \"{}\", preferably \"{}\"",
                        format_duration(raft.election_timeout), format_duration(raft.heartbeat_interval),
                        format_duration(raft.heartbeat_interval * 3), format_duration(raft.heartbeat_interval * 10)));
    if (raft.in_flight_bytes_max < raft.message_bytes())
        report_conflict("raft", "in_flight_bytes_max", "batch_bytes_max", "is less than raft.batch_bytes_max");
    if (settings.log.disk_free_min < settings.log.disk_free_reserve)
        report_conflict("log", "disk_free_min", "disk_free_reserve", "is less than log.disk_free_reserve");
    if (settings.log.buffer_bytes < settings.log.record_bytes_max * 2)
        report_conflict("log", "buffer_bytes", "record_bytes_max", "must be at least twice log.record_bytes_max");

    const auto check_list = [&](std::string_view key, AccessList::Role role, const std::string& text) {
        if (const auto added = AccessList().add(role, text); !added)
            report_conflict("tls", key, key, added.error().message);
        else if (!text.empty() && settings.tls.dir.empty())
            report_conflict("tls", key, key, "restricts nobody unless tls.dir enables TLS");
    };
    check_list("members", AccessList::Role::member, settings.tls.members);
    check_list("gateways", AccessList::Role::gateway, settings.tls.gateways);
    check_list("clients", AccessList::Role::client, settings.tls.clients);

    if (!settings.name.empty() && !is_valid_name(settings.name))
        report.add_at(root["name"].node()->source(), "name", describe_invalid_name(settings.name));
}

std::string read_name(TableReader& reader) {
    std::string name = reader.read_string("name", true);
    if (!name.empty() && !is_valid_name(name)) reader.report_error("name", describe_invalid_name(name));
    return name;
}

MemberSpec read_member(TableReader& reader) {
    MemberSpec member;
    member.id = NodeId{reader.read_number("id", 1, kMemberIdMax, 0)};
    member.name = read_name(reader);
    member.peer = reader.read_address("peer", true);
    member.client = reader.read_address("client", false);

    if (auto peer = parse_host_port(member.peer); member.client.empty() && peer) {
        member.client = default_client_address(*peer);
        if (member.client.empty())
            reader.report_error(
                "client",
                fmt::format("missing, and the default (the peer port plus {}) is out of range", kClientPortOffset));
    }

    std::string role = reader.read_string("role", false);
    if (!role.empty() && role != "voter" && role != "learner")
        reader.report_error("role", toml_quote(role) + " must be \"voter\" or \"learner\"");
    member.learner = role == "learner";
    member.priority = static_cast<uint8_t>(reader.read_number("priority", 0, 255, 0));
    member.data = reader.read_string("data", false);

    member.http = reader.read_address("http", false, kListenerOff);
    member.kafka = reader.read_address("kafka", false, kListenerOff);
    if (has_kafka_listener(member) && !has_gateway(member))
        reader.report_error("kafka", "requires an `http` address, because the member's gateway serves Kafka clients");
    return member;
}

/// Checks that no two members share an ID, name, directory or address.
class UniquenessChecker {
public:
    void check(TableReader& reader, const char* key, const std::string& group, const std::string& value,
               const std::string& owner) {
        if (value.empty()) return;
        const bool is_address = group.starts_with("address");
        auto [it, inserted] = seen_.emplace(group + "=" + (is_address ? canonical_address(value) : value), owner);
        if (!inserted) reader.report_error(key, fmt::format("{} is already {}", toml_quote(value), it->second));
    }

private:
    std::map<std::string, std::string> seen_;
};

/// Returns the group in which the member's `http` or `kafka` address must be unique. Members on different machines can
/// have the same loopback or wildcard address.
std::string gateway_scope(const MemberSpec& member, const std::string& address) {
    const auto parsed = parse_host_port(address), peer = parse_host_port(member.peer);
    const bool is_per_machine = parsed && (is_wildcard_host(parsed->host) || is_loopback(address));
    return is_per_machine && peer && !is_loopback(member.peer) ? "address on " + peer->host : "address";
}

/// Reads one [[member]] block, and checks it against the blocks that `uniqueness` has seen.
MemberSpec read_unique_member(const toml::table& table, UniquenessChecker& uniqueness, ProblemReport& report) {
    report.add_unknown_keys(table, "member.",
                            {"id", "name", "peer", "client", "http", "kafka", "role", "priority", "data"});
    TableReader reader(table, "member.", report);
    MemberSpec member = read_member(reader);

    std::string owner_suffix = " of " + member.name;
    if (table.contains("id"))
        uniqueness.check(reader, "id", "id", std::to_string(raw(member.id)), "the id" + owner_suffix);
    uniqueness.check(reader, "name", "name", member.name, "another member's name");
    uniqueness.check(reader, "data", "data", member.data, "the directory" + owner_suffix);
    uniqueness.check(reader, "peer", "address", member.peer, "the peer address" + owner_suffix);
    uniqueness.check(reader, "client", "address", member.client, "the client address" + owner_suffix);
    if (has_gateway(member))
        uniqueness.check(reader, "http", gateway_scope(member, member.http), member.http,
                         "the http address" + owner_suffix);
    if (has_kafka_listener(member))
        uniqueness.check(reader, "kafka", gateway_scope(member, member.kafka), member.kafka,
                         "the kafka address" + owner_suffix);
    return member;
}

size_t count_voters(const std::vector<MemberSpec>& members) {
    return static_cast<size_t>(std::ranges::count(members, false, &MemberSpec::learner));
}

void check_member_limits(const std::vector<MemberSpec>& members, ProblemReport& report) {
    const size_t voters = count_voters(members);
    if (voters > kVotersMax || members.size() > kMembersMax)
        report.add_at_end(
            fmt::format("the cluster has {} voters and {} members; the limits are {} voters and {} members", voters,
                        members.size(), kVotersMax, kMembersMax));
}

using Blocks = std::set<const toml::node*>;

void read_members(const toml::table& root, const Blocks& ignored, ClusterSpec& spec, ProblemReport& report) {
    const toml::array* array = root["member"].as_array();
    if (array == nullptr || array->empty())
        return report.add_at_end("the file has no [[member]] section",
                                 "raftctl init DIR creates a cluster and its cluster.toml");

    UniquenessChecker uniqueness;
    for (const toml::node& node : *array) {
        if (ignored.contains(&node)) continue;
        if (const toml::table* table = node.as_table())
            spec.members.push_back(read_unique_member(*table, uniqueness, report));
        else
            report.add_at(node.source(), "member", "must be a table, written as [[member]]");
    }

    if (count_voters(spec.members) == 0)
        report.add_at_end("the cluster has no voters", "set role = \"voter\" for at least one member");
    check_member_limits(spec.members, report);
}

void read_cluster(const toml::table& root, ClusterSpec& spec, ProblemReport& report) {
    const toml::table* cluster = root["cluster"].as_table();
    if (cluster == nullptr)
        return report.add_at_end("the file has no [cluster] section",
                                 "raftctl init DIR creates a cluster and its cluster.toml");

    report.add_unknown_keys(*cluster, "cluster.", {"name", "id", "config_index"});
    TableReader reader(*cluster, "cluster.", report);
    spec.name = read_name(reader);

    std::string id = reader.read_string("id", true);
    std::optional<Uuid> parsed = parse_uuid(id);
    if (!parsed && !id.empty())
        reader.report_error("id", "expected 32 lowercase hex digits, as written by raftctl init");
    spec.id = parsed.value_or(Uuid{});
    spec.config_index = reader.read_number("config_index", 0, uint64_t{1} << 53, kNoConfigIndex);
}

/// A table that describes a member, with the evidence that the member is in the cluster. The table may be invalid.
struct Block {
    const toml::table* table = nullptr;
    std::string header;  // `member`, unless it is misspelled
    int64_t id = 0;      // 0 if missing or invalid
    std::string name;
    bool has_directory = false;  // raftctl has created a directory on this machine for a member with this name
};

Block describe_block(const toml::table& table, std::string_view header, const std::string& path) {
    Block block{&table, std::string(header), table["id"].value_or(int64_t{0}), table["name"].value_or(std::string())};
    for (const std::string& dir : {table["data"].value_or(std::string()), block.name}) {
        if (dir.empty()) continue;
        const auto settings = load_node_settings(layout::settings_file(resolve_relative_to_file(path, dir)));
        if (!settings) continue;
        if (!is_valid_name(block.name)) block.name = settings->name;
        block.has_directory |= settings->name == block.name;
    }
    return block;
}

/// Returns the tables that describe members, whatever their headers are. If two of them have the same name, ID or
/// address, the one that is more likely in the cluster comes first, and otherwise the one that is earlier in the file.
std::vector<Block> list_blocks(const toml::table& root, const std::string& path) {
    std::vector<Block> blocks;
    for (const auto& entry : root) {
        const std::string_view header = entry.first.str();
        const auto add = [&](const toml::node& node) {
            const toml::table* table = node.as_table();
            if (table == nullptr || header == "cluster") return;
            if (header == "member" || table->contains("name") || table->contains("peer"))
                blocks.push_back(describe_block(*table, header, path));
        };
        add(entry.second);
        if (const toml::array* array = entry.second.as_array())
            for (const toml::node& node : *array) add(node);
    }

    std::ranges::sort(blocks, {}, [](const Block& block) {
        return std::tuple(block.id == 0, !block.has_directory, block.id, block.table->source().begin.line);
    });
    return blocks;
}

/// Returns true if `dir`, relative to the cluster.toml at `path`, is a member's directory that none of `valid` uses.
bool is_unclaimed_directory(const std::string& dir, const std::vector<MemberSpec>& valid, const std::string& path) {
    const std::string resolved = resolve_relative_to_file(path, dir);
    std::error_code ec;
    if (dir.empty() || !std::filesystem::exists(layout::settings_file(resolved), ec)) return false;
    return std::ranges::none_of(valid, [&](const MemberSpec& member) {
        if (member.data.empty()) return false;
        return std::filesystem::equivalent(resolve_relative_to_file(path, member.data), resolved, ec);
    });
}

/// Returns true if the member of the invalid `block` is known to be in the cluster. `valid` has the other members.
/// The block's name proves nothing, because it may be the mistake.
bool is_in_cluster(const Block& block, const std::vector<MemberSpec>& valid, const std::string& path) {
    const std::string data = (*block.table)["data"].value_or(std::string());
    if (is_unclaimed_directory(data, valid, path)) return true;

    // A new member with its own directory may have the name of a removed member, whose directory was kept.
    const bool looks_new = block.id == 0 && !data.empty();
    if (!looks_new && is_unclaimed_directory(block.name, valid, path)) return true;

    const NodeId id{static_cast<uint64_t>(block.id)};
    if (block.id <= 0 || std::ranges::count(valid, id, &MemberSpec::id) != 0) return false;
    // The cluster assigns IDs in increasing order.
    return std::ranges::any_of(valid, [&](const MemberSpec& member) { return member.id > id; });
}

/// Returns the invalid blocks whose members are not known to be in the cluster, and adds the first problem of each to
/// `warnings`.
Blocks find_invalid_drafts(const toml::table& root, std::string_view text, const std::string& path,
                           std::vector<Problem>& warnings) {
    std::vector<MemberSpec> valid;
    std::vector<std::pair<Block, Problem>> invalid;
    UniquenessChecker uniqueness;
    for (const Block& block : list_blocks(root, path)) {
        std::vector<Problem> problems;
        ProblemReport report(text, path, problems);
        if (block.header != "member")
            report.add_at(block.table->source(), block.header, "unknown table; did you mean [[member]]?");

        // The block is checked against a copy, so that an invalid block does not claim a name or an address.
        UniquenessChecker with_block = uniqueness;
        valid.push_back(read_unique_member(*block.table, with_block, report));
        check_member_limits(valid, report);
        if (problems.empty()) {
            uniqueness = std::move(with_block);
            continue;
        }
        valid.pop_back();
        invalid.emplace_back(block, problems.front());
    }

    Blocks drafts;
    for (auto& [block, problem] : invalid) {
        if (is_in_cluster(block, valid, path)) continue;
        drafts.insert(block.table);
        problem.message += "; the block is ignored";
        problem.hint = fmt::format("correct or delete the block at line {}", block.table->source().begin.line);
        warnings.push_back(std::move(problem));
    }
    return drafts;
}

/// Reads a cluster.toml as if it did not have the blocks in `ignored`.
ClusterSpec read_cluster_spec(const toml::table& root, const Blocks& ignored, ProblemReport& report) {
    const auto is_ignored = [&](const toml::node& node) { return ignored.contains(&node); };
    // A top-level key whose tables are all ignored must not be reported as unknown.
    std::vector<std::string_view> known = {"format", "cluster", "member"};
    for (const auto& [key, node] : root) {
        const toml::array* array = node.as_array();
        const bool has_elements = array != nullptr && !array->empty();
        if (has_elements ? std::all_of(array->begin(), array->end(), is_ignored) : is_ignored(node))
            known.push_back(key.str());
    }

    ClusterSpec spec;
    check_format(root, report);
    report.add_unknown_keys(root, "", known);
    read_cluster(root, spec, report);
    read_members(root, ignored, spec, report);
    report.sort();
    return spec;
}

}  // namespace

std::string describe_type(const toml::node& node) {
    if (node.is_string()) return "a string";
    if (node.is_integer()) return "an integer";
    if (node.is_floating_point()) return "a floating-point number";
    if (node.is_boolean()) return "a boolean";
    if (node.is_table()) return "a table";
    if (node.is_array()) return "an array";
    return "a date or time";
}

/// Returns an upper bound for the number of dots in the keys and table headers of `text`.
static size_t count_dots_in_keys(std::string_view text) {
    size_t dots = 0;
    while (!text.empty()) {
        const std::string_view line = text.substr(0, text.find('\n'));
        text.remove_prefix(std::min(text.size(), line.size() + 1));
        const size_t start = line.find_first_not_of(" \t\xEF\xBB\xBF");  // blanks and the byte order mark
        if (start == std::string_view::npos) continue;
        const size_t end = line[start] == '[' ? line.size() : line.rfind('=');
        if (end != std::string_view::npos) dots += static_cast<size_t>(std::ranges::count(line.substr(0, end), '.'));
    }
    return dots;
}

std::optional<toml::table> parse_toml(std::string_view text, const std::string& path, ProblemReport& report) {
    // A parsed value takes up to a hundred times the memory of its text.
    constexpr size_t kTomlBytesMax = 256u << 10;
    if (text.size() > kTomlBytesMax) {
        report.add_at_top("the file is larger than " + format_bytes(kTomlBytesMax));
        return std::nullopt;
    }

    // toml++ recurses once for each dot in a key, and has no limit of its own.
    constexpr size_t kKeyDotsMax = 4096;
    if (count_dots_in_keys(text) > kKeyDotsMax) {
        report.add_at_top(fmt::format("the keys of this file contain more than {} dots", kKeyDotsMax));
        return std::nullopt;
    }

    try {
        // Finding the invalid blocks of members takes quadratic time.
        constexpr size_t kMemberBlocksMax = 256;
        toml::table root = toml::parse(text, path);
        const toml::array* members = root["member"].as_array();
        if (members == nullptr || members->size() <= kMemberBlocksMax) return root;
        report.add_at_top(fmt::format("the file has more than {} [[member]] sections", kMemberBlocksMax));
    } catch (const toml::parse_error& e) {
        const std::string explanation = explain_syntax_error(text, e);
        report.add_at(e.source(), "", explanation.empty() ? std::string(e.description()) : explanation,
                      fmt::format("correct the TOML syntax in line {} of {}", e.source().begin.line, path));
    } catch (const std::exception& e) {
        report.add_at_top(fmt::format("cannot parse the file as TOML: {}", e.what()));
    }
    return std::nullopt;
}

void check_format(const toml::table& root, ProblemReport& report) {
    const toml::node* node = root.get("format");
    if (node == nullptr) return report.add_at_top("format: missing; write `format = 1` on the first line");
    if (node->value_exact<int64_t>() != 1)
        report.add_at(node->source(), "format", "must be 1, the only format that this version supports");
}

NodeSettings parse_node_settings(std::string_view text, const std::string& path, std::vector<Problem>& problems,
                                 std::vector<std::string>* explicit_keys) {
    NodeSettings settings;
    ProblemReport report(text, path, problems);

    // raftctl parses the files of other users' processes. A file with every setting and its comment has 5 KiB.
    constexpr size_t kSettingsBytesMax = 64 << 10;
    if (text.size() > kSettingsBytesMax) {
        report.add_at_top("the file is larger than 64 KiB");
        return settings;
    }

    std::optional<toml::table> root = parse_toml(text, path, report);
    if (!root) return settings;
    check_format(*root, report);
    check_unknown_keys(*root, report);

    for (const Setting& setting : settings_table()) {
        const toml::node* node = find_node(*root, setting);
        if (node == nullptr) {
            if (setting.is_required)
                report.add_at_top(fmt::format("{}: missing ({})", setting_path(setting), setting.description));
            continue;
        }
        if (explicit_keys != nullptr) explicit_keys->push_back(setting_path(setting));
        std::visit(SettingReader(setting, *node, settings, report), setting.field);
    }

    settings.raft.has_batch_bytes_max = static_cast<bool>((*root)["raft"]["batch_bytes_max"]);
    // An invalid setting keeps its default, which could cause misleading conflicts.
    if (problems.empty()) check_consistency(*root, settings, report);

    for (std::string* dir : {&settings.data_dir, &settings.tls.dir})
        if (!dir->empty()) *dir = resolve_relative_to_file(path, *dir);
    // The member locks its data directory, and `raftctl run` locks the member's directory.
    if (settings.data_dir == resolve_relative_to_file(path, "."))
        report.add_at((*root)["data_dir"].node()->source(), "data_dir", "must not be the directory of this file",
                      "move the member's data into a subdirectory, and set data_dir to its name");

    report.sort();
    return settings;
}

ClusterSpec parse_cluster_spec(std::string_view text, const std::string& path, std::vector<Problem>& problems) {
    ProblemReport report(text, path, problems);
    const std::optional<toml::table> root = parse_toml(text, path, report);
    return root ? read_cluster_spec(*root, {}, report) : ClusterSpec();
}

Result<ClusterSpec> load_cluster_spec(const std::string& path, std::vector<Problem>* warnings) {
    TRY(text, read_text_file(path));
    std::vector<Problem> problems, unused;
    ClusterSpec spec = parse_cluster_spec(text, path, problems);
    if (problems.empty()) return spec;

    // The file is invalid. Read it again without the invalid blocks of members that are not known to be in the cluster.
    problems.clear();
    ProblemReport report(text, path, problems);
    if (const std::optional<toml::table> root = parse_toml(text, path, report)) {
        const Blocks drafts = find_invalid_drafts(*root, text, path, warnings != nullptr ? *warnings : unused);
        spec = read_cluster_spec(*root, drafts, report);
    }
    if (!problems.empty()) return problems_to_error(problems);
    return spec;
}

Result<void> check_cluster_section(const std::string& path) {
    TRY(text, read_text_file(path));
    std::vector<Problem> problems;
    ProblemReport report(text, path, problems);
    const std::optional<toml::table> root = parse_toml(text, path, report);
    if (!root) return {};

    ClusterSpec spec;
    check_format(*root, report);
    read_cluster(*root, spec, report);
    if (!problems.empty()) return problems_to_error(problems);
    return {};
}

}  // namespace raftd::conf
