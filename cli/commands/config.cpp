// `raftctl config` validates and prints the configuration files.
#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/gateways.h"
#include "cli/files/files.h"
#include "cli/framework/flags.h"
#include "cli/local/local_member.h"
#include "conf/exposure.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "conf/settings_table.h"
#include "io/asio/access_rules.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace {

struct ConfigOptions {
    std::vector<std::string> files;  // if empty, use cluster.toml and the files of all local members
};

bool is_cluster_file(const std::string& path, const std::string& text) {
    return std::filesystem::path(path).filename() == layout::kClusterFile ||
           text.find("[[member]]") != std::string::npos;
}

/// Also recognizes a file for `raftgate --settings`, which can have any name but has no tables other than
/// Kafka listeners.
bool is_gateway_file(const std::string& path, const std::string& text) {
    const std::filesystem::path name = std::filesystem::path(path).filename();
    if (name == layout::kGatewaySettingsFile) return true;

    const auto has_line = [&](const char* start) { return ("\n" + text).find(std::string("\n") + start) != text.npos; };
    const auto keys = {"hosts",   "origins",      "certificate", "memory_bytes_max", "connections_max",
                       "caller_", "body_timeout", "broker_id",   "kafka_",           "signing_secret_file"};
    return name != layout::kSettingsFile &&
           (has_line("[kafka") || (!has_line("[") && std::ranges::any_of(keys, has_line)));
}

void add_gateway_file(const std::string& directory, std::vector<std::string>& files) {
    const std::string file = layout::gateway_settings_file(directory);
    if (std::error_code ignored; std::filesystem::exists(file, ignored)) files.push_back(file);
}

/// Returns the files named on the command line, or by default those of all local members. `with_cluster` adds
/// cluster.toml and the gateway files.
Result<std::vector<std::string>> select_config_files(const Context& context, const ConfigOptions& options,
                                                     bool with_cluster) {
    if (!options.files.empty()) {
        std::vector<std::string> files = options.files;
        for (std::string& file : files)  // a cluster or member directory selects its config file
            for (const char* name : {layout::kClusterFile, layout::kSettingsFile})
                if (std::error_code ec; std::filesystem::exists(layout::join(file, name), ec))
                    file = layout::join(file, name);
        if (with_cluster)
            for (const std::string& directory : options.files) add_gateway_file(directory, files);
        return files;
    }

    auto located = find_local_cluster(context, with_cluster ? load_strictly : load_with_warnings);
    // If cluster.toml is invalid, the local members cannot be determined, so check only that file.
    if (!located && located.error().code == Errc::bad_input && with_cluster) {
        TRY(file, find_cluster_file(context));
        return std::vector<std::string>{file};
    }

    TRY(cluster, std::move(located));
    TRY(members, local_members(cluster, {}));
    warn_of_skipped_members(context, cluster);

    std::vector<std::string> files;
    if (with_cluster) files.push_back(cluster.file);
    for (const LocalMember& member : members) {
        files.push_back(member.config_file());
        if (with_cluster) add_gateway_file(member.dir, files);
    }
    return files;
}

/// Checks `path` against the other files of its member, if it is the gateway.toml of a member whose files are valid.
Result<void> check_member_gateway(const std::string& path) {
    if (std::filesystem::path(path).filename() != layout::kGatewaySettingsFile) return {};

    // Problems in the other files are reported when those files are checked.
    const std::string config = conf::resolve_relative_to_file(path, layout::kSettingsFile);
    const auto settings = conf::load_node_settings(config);
    if (!settings) return {};

    const auto spec = conf::load_cluster_spec(conf::resolve_relative_to_file(config, settings->cluster));
    const conf::MemberSpec* member = spec ? conf::find_member(*spec, settings->name) : nullptr;
    if (member == nullptr) return {};
    return check_gateway_settings(conf::resolve_relative_to_file(path, "."), *member);
}

/// Checks that the data directory belongs to this member of `spec`. Accepts a missing or unreadable identity.
Result<void> check_identity(const conf::NodeSettings& settings, const conf::ClusterSpec& spec,
                            const std::string& cluster_file) {
    const auto identity = read_identity(settings.data_dir);
    if (!identity) return {};
    if (const auto owned = snapshot::check_owner(*identity, settings.data_dir, spec.id, settings.name); !owned)
        return error(owned.error().code, "data_dir: " + owned.error().message, owned.error().hint);
    return check_cluster_name(spec, cluster_file, identity->cluster_name);
}

/// Returns the errors in the configuration file at `path`. For a member's file, also checks that the member
/// is in cluster.toml, may listen on its addresses and owns the data directory. Adds valid but risky settings to
/// `warnings`.
Result<std::vector<conf::Problem>> find_config_problems(const std::string& path, std::vector<conf::Problem>& warnings) {
    TRY(text, conf::read_text_file(path));
    std::vector<conf::Problem> problems;

    if (is_gateway_file(path, text)) {
        conf::parse_gateway_settings(text, path, problems);
        if (const auto checked = problems.empty() ? check_member_gateway(path) : Result<void>(); !checked)
            problems.push_back({path, checked.error().message, checked.error().hint});
        return problems;
    }

    if (is_cluster_file(path, text)) {
        LocatedCluster cluster;
        cluster.spec = conf::parse_cluster_spec(text, path, problems);
        cluster.file = path;
        cluster.dir = std::filesystem::path(conf::resolve_relative_to_file(path, ".")).string();
        if (problems.empty())
            if (auto checked = check_member_dirs(cluster, {}); !checked)
                problems.push_back({path, checked.error().message, checked.error().hint});
        return problems;
    }

    // Any other file is a raftd.toml. Only valid settings can be compared with cluster.toml and the data directory.
    conf::NodeSettings settings = conf::parse_node_settings(text, path, problems);
    if (!problems.empty()) return problems;
    for (const std::string& warning : conf::find_warnings(settings)) warnings.push_back({path, warning, ""});
    if (settings.tls.dir.empty())  // a member with TLS disregards the users
        for (const Error& unknown : io::asio::find_unknown_users(settings.listen_users, path))
            problems.push_back({path, "listen.users: " + unknown.message, unknown.hint});

    std::string cluster_file = conf::resolve_relative_to_file(path, settings.cluster);
    auto spec = conf::load_complete_cluster_spec(cluster_file);
    const conf::MemberSpec* member = spec ? conf::find_member(*spec, settings.name) : nullptr;
    if (member != nullptr)
        if (const auto allowed = conf::check_exposure(settings, conf::listen_addresses(settings, *member)); !allowed)
            problems.push_back({path, allowed.error().message, allowed.error().hint});

    if (!spec)
        problems.push_back({path, "cluster: " + spec.error().message, spec.error().hint});
    else if (member == nullptr)
        problems.push_back({path, fmt::format("name: {} has no member named `{}`", cluster_file, settings.name),
                            "members cannot be renamed; correct the name in one of the two files"});
    else if (const auto checked = check_identity(settings, *spec, cluster_file); !checked)
        problems.push_back({path, checked.error().message, checked.error().hint});
    return problems;
}

Json problems_to_json(const std::vector<conf::Problem>& problems) {
    Json list = Json::array();
    for (const conf::Problem& problem : problems)
        list.add(Json::object().add("location", problem.location).add("message", problem.message));
    return list;
}

/// Prints `problems` even with -q, because they are the reason for the exit code.
void print_problems(Context context, const std::vector<conf::Problem>& problems) {
    context.quiet = false;
    for (const conf::Problem& problem : problems) {
        print_note(context, problem.location + ": " + problem.message);
        if (!problem.hint.empty()) print_hint(context, problem.hint);
    }
}

/// Returns the limits that were fixed when the cluster was created. The result is empty if the data directory
/// cannot be read.
std::vector<std::pair<const char*, uint32_t>> read_genesis_limits(const std::string& data_dir) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    std::vector<std::pair<const char*, uint32_t>> limits;
    auto dir = snapshot::inspect_data_dir(files, data_dir);
    if (!dir) return limits;

    if (dir->genesis.min_members != 0) limits.emplace_back("cluster.min_members", dir->genesis.min_members);
    if (dir->genesis.max_members != 0) limits.emplace_back("cluster.max_members", dir->genesis.max_members);
    return limits;
}

struct ShownSettings {
    Json json;
    std::string table;
};

/// Lists every setting of the raftd.toml at `path` with its value and origin, followed by the limits that init has
/// fixed.
Result<ShownSettings> show_settings_file(const std::string& path) {
    TRY(text, conf::read_text_file(path));
    std::vector<conf::Problem> problems;
    std::vector<std::string> explicit_keys;
    conf::NodeSettings settings = conf::parse_node_settings(text, path, problems, &explicit_keys);
    if (!problems.empty()) return conf::problems_to_error(problems);

    Json list = Json::array();
    std::vector<std::vector<std::string>> rows;
    for (const conf::Setting& setting : conf::settings_table()) {
        std::string name = conf::setting_path(setting), value = conf::format_setting_value(setting, settings);
        bool is_explicit = std::ranges::find(explicit_keys, name) != explicit_keys.end();
        std::string default_value = setting.is_required ? "" : conf::format_setting_default(setting);
        list.add(Json::object()
                     .add("setting", name)
                     .add("value", value)
                     .add("default", default_value)
                     .add("origin", is_explicit ? path : std::string("default")));
        const std::string origin = "# " + path + (default_value.empty() ? "" : ", default " + default_value);
        rows.push_back({name + " = " + value, is_explicit ? origin : "# default"});
    }

    for (auto [name, value] : read_genesis_limits(conf::resolve_relative_to_file(path, settings.data_dir))) {
        list.add(Json::object()
                     .add("setting", name)
                     .add("value", std::to_string(value))
                     .add("default", "")
                     .add("origin", "init"));
        rows.push_back({fmt::format("{} = {}", name, value), "# set by init, cannot be changed"});
    }
    return ShownSettings{Json::object().add("file", path).add("settings", list), format_table(rows, "ll")};
}

Result<Report> config_check(const Context& context, const ConfigOptions& options) {
    TRY(files, select_config_files(context, options, true));
    std::vector<conf::Problem> all_problems, warnings;
    for (const std::string& file : files) {
        const size_t before = warnings.size();
        auto problems = find_config_problems(file, warnings);
        if (!problems && (!options.files.empty() || all_problems.empty())) return problems.error();
        if (!problems) continue;  // an earlier problem explains why the file is missing

        if (problems->empty() && warnings.size() == before) print_note(context, file + ": ok");
        for (size_t i = before; i < warnings.size(); ++i)
            print_note(context, file + ": warning: " + warnings[i].message);
        all_problems.insert(all_problems.end(), problems->begin(), problems->end());
    }

    if (!context.is_json()) print_problems(context, all_problems);
    Report report(
        Json::object().add("problems", problems_to_json(all_problems)).add("warnings", problems_to_json(warnings)));
    return report.set_outcome(all_problems.empty() ? Errc::ok : Errc::bad_input);
}

Result<Report> config_show(const Context& context, const ConfigOptions& options) {
    TRY(files, select_config_files(context, options, false));
    // Each file is a JSON document of its own.
    if (context.is_single_json() && files.size() > 1)
        return error(Errc::bad_input, "-o json can show only one file at a time",
                     shell_join({"raftctl", "config", "show", files.front(), "-o", "json"}));

    Report report;
    std::vector<Json> documents;
    for (const std::string& file : files) {
        if (files.size() > 1) report.data("## " + file + "\n");
        const Result<ShownSettings> shown = show_settings_file(file);
        if (!shown && context.is_json()) return shown.error();
        if (!shown) return report.fail(shown.error());  // the earlier files are still worth showing

        report.data(shown->table).set_json(shown->json);
        documents.push_back(shown->json);
    }
    return report.set_json_lines(documents);
}

}  // namespace

void add_config(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "config",
                                               .arguments = "check|show [FILE...]",
                                               .group = "diagnostics",
                                               .summary = "check and show the configuration files",
                                               .examples = "raftctl config check\nraftctl config show n1/raftd.toml"});

    Command& check = command.add_subcommand({.name = "check",
                                             .summary = "report every problem with its file, line and column",
                                             .examples = "raftctl config check\nraftctl config check n1/raftd.toml",
                                             .is_local = true});
    check.add_string("FILE", check.set_handler(config_check).files,
                     "files to check; default: cluster.toml and each raftd.toml and gateway.toml on this machine");

    Command& show =
        command.add_subcommand({.name = "show",
                                .summary = "show every setting with its value, default and origin",
                                .examples = "raftctl config show\nraftctl config show n1/raftd.toml -o json",
                                .is_local = true});
    show.add_string("FILE", show.set_handler(config_show).files,
                    "files to show; default: each raftd.toml on this machine");
}

}  // namespace raftd::cli
