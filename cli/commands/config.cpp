// `raftctl config`: the files that people edit, checked and shown.
#include <algorithm>
#include <filesystem>

#include "cli/cluster/local.h"
#include "cli/files/files.h"
#include "cli/text/flags.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "conf/table.h"
#include "snapshot/data_dir.h"
#include "snapshot/identity.h"

namespace raftd::cli {
namespace {

struct ConfigOptions {
    std::vector<std::string> files;  // empty: cluster.toml and the files of every member on this machine
};

bool is_cluster_file(const std::string& path, const std::string& text) {
    return std::filesystem::path(path).filename() == "cluster.toml" ||
           text.find("[[member]]") != std::string::npos;
}

/// Also recognizes a file for `raftgate --settings`, which can have any name but has no tables.
bool is_gateway_file(const std::string& path, const std::string& text) {
    const std::filesystem::path name = std::filesystem::path(path).filename();
    if (name == "gateway.toml") return true;
    const auto has_line = [&](const char* start) {
        return ("\n" + text).find(std::string("\n") + start) != text.npos;
    };
    const auto keys = {"hosts",           "origins", "certificate", "memory_bytes_max",
                       "connections_max", "caller_", "body_timeout"};
    return name != "raftd.toml" && !has_line("[") && std::ranges::any_of(keys, has_line);
}

void add_gateway_file(const std::string& directory, std::vector<std::string>& files) {
    const std::string file = directory + "/gateway.toml";
    if (std::error_code ignored; std::filesystem::exists(file, ignored)) files.push_back(file);
}

/// The files asked for, or all of this machine's cluster.
Result<std::vector<std::string>> files_of(const Context& context, const ConfigOptions& options,
                                          bool with_cluster) {
    if (!options.files.empty()) {
        std::vector<std::string> files = options.files;
        for (std::string& file : files)  // a cluster's folder, or a member's, stands for the file in it
            for (const char* name : {"/cluster.toml", "/raftd.toml"})
                if (std::error_code fault; std::filesystem::exists(file + name, fault)) file += name;
        if (with_cluster)
            for (const std::string& directory : options.files) add_gateway_file(directory, files);
        return files;
    }
    auto found_or = find_local_cluster(context);
    // A wrong cluster.toml can't say which members are here, but it is the file to be checked.
    if (!found_or && found_or.error().code == Errc::bad_input && with_cluster) {
        TRY(file, find_cluster_file(context));
        return std::vector<std::string>{file};
    }
    TRY(found, std::move(found_or));
    TRY(members, local_members(found, {}));
    std::vector<std::string> files;
    if (with_cluster) files.push_back(found.file);
    for (const LocalMember& member : members) {
        files.push_back(member.config_file());
        if (with_cluster) add_gateway_file(member.folder, files);
    }
    return files;
}

/// What is wrong with one file by itself, and that it names a member of its cluster. `doubts`: what isn't,
/// and will fail when it matters.
Result<std::vector<conf::Problem>> problems_of(const std::string& path, std::vector<conf::Problem>& doubts) {
    TRY(text, conf::read_text(path));
    std::vector<conf::Problem> problems;
    if (is_gateway_file(path, text)) {
        conf::parse_gateway_settings(text, path, problems);
        return problems;
    }
    if (is_cluster_file(path, text)) {
        LocatedCluster found;
        found.spec = conf::parse_cluster_spec(text, path, problems);
        found.file = path;
        found.folder = std::filesystem::path(conf::resolve_beside(path, ".")).string();
        if (problems.empty())
            if (auto checked = check_folders(found, {}); !checked)
                problems.push_back({path, checked.error().what, checked.error().hint});
        return problems;
    }
    conf::NodeSettings settings = conf::parse_node_settings(text, path, problems);
    if (!problems.empty()) return problems;
    for (const std::string& doubt : conf::doubts(settings)) doubts.push_back({path, doubt, ""});
    std::string cluster_file = conf::resolve_beside(path, settings.cluster);
    auto spec = conf::load_cluster_spec(cluster_file);
    if (!spec)
        problems.push_back({path, "cluster: " + spec.error().what, spec.error().hint});
    else if (conf::find_member(*spec, settings.name) == nullptr)
        problems.push_back({path, "name: " + cluster_file + " has no member `" + settings.name + "`",
                            "a member keeps its name: correct that in one of the two files"});
    else if (const auto identity = conf::read_text(settings.data_dir + "/identity.toml"))
        if (const auto me = snapshot::parse_identity(*identity))
            if (auto own = snapshot::check_owner(*me, settings.data_dir, spec->id, settings.name); !own)
                problems.push_back({path, "data_dir: " + own.error().what, own.error().hint});
    return problems;
}

Json json_of(const std::vector<conf::Problem>& problems) {
    Json list = Json::array();
    for (const conf::Problem& problem : problems)
        list.add(Json::object().add("where", problem.where).add("what", problem.what));
    return list;
}

void print_problems(const Context& context, const std::vector<conf::Problem>& problems,
                    const std::vector<conf::Problem>& doubts) {
    if (context.output == Output::text) {
        for (const conf::Problem& problem : problems) {
            Context loud = context;
            loud.quiet = false;
            note(loud, problem.where + ": " + problem.what);
            if (!problem.hint.empty()) note_hint(loud, problem.hint);
        }
        return;
    }
    print_json(Json::object().add("problems", json_of(problems)).add("warnings", json_of(doubts)));
}

/// What the cluster was made with and no file can change; nothing while there is no data directory.
std::vector<std::pair<const char*, uint32_t>> genesis_rules(const std::string& data_dir) {
    io::asio::FileTable table;
    OwnersFiles files(table);
    std::vector<std::pair<const char*, uint32_t>> rules;
    auto dir = snapshot::inspect(files, data_dir);
    if (!dir) return rules;
    if (dir->manifest.min_members != 0) rules.emplace_back("cluster.min_members", dir->manifest.min_members);
    if (dir->manifest.max_members != 0) rules.emplace_back("cluster.max_members", dir->manifest.max_members);
    return rules;
}

Result<void> show_one(const Context& context, const std::string& path) {
    TRY(text, conf::read_text(path));
    std::vector<conf::Problem> problems;
    std::vector<std::string> given;
    conf::NodeSettings settings = conf::parse_node_settings(text, path, problems, &given);
    if (!problems.empty()) return conf::error_of(problems);
    Json list = Json::array();
    std::vector<std::vector<std::string>> rows;
    for (const conf::Setting& setting : conf::settings_table()) {
        std::string name = conf::path_of(setting), value = conf::value_text(setting, settings);
        bool named = std::find(given.begin(), given.end(), name) != given.end();
        std::string fallback = setting.needed ? "" : conf::default_text(setting);
        list.add(Json::object()
                     .add("setting", name)
                     .add("value", value)
                     .add("default", fallback)
                     .add("origin", named ? path : std::string("default")));
        rows.push_back(
            {name + " = " + value,
             named ? "# " + path + (fallback.empty() ? "" : ", default " + fallback) : "# default"});
    }
    for (auto [name, value] : genesis_rules(conf::resolve_beside(path, settings.data_dir))) {
        list.add(Json::object()
                     .add("setting", name)
                     .add("value", std::to_string(value))
                     .add("default", "")
                     .add("origin", "init"));
        rows.push_back(
            {std::string(name) + " = " + std::to_string(value), "# set by init, can't be changed"});
    }
    write_out(context.output == Output::text ? table_text(rows, "ll")
                                             : Json::object().add("file", path).add("settings", list).line());
    return {};
}

Exit config_check(const Context& context, const ConfigOptions& options) {
    auto files = files_of(context, options, true);
    if (!files) return fail(context, files.error());
    std::vector<conf::Problem> all, doubts;
    for (const std::string& file : *files) {
        const size_t before = doubts.size();
        auto problems = problems_of(file, doubts);
        if (!problems && (!options.files.empty() || all.empty())) return fail(context, problems.error());
        if (!problems) continue;  // what was found says why there is none
        if (problems->empty() && doubts.size() == before) note(context, file + ": good");
        for (size_t i = before; i < doubts.size(); ++i) note(context, file + ": warning: " + doubts[i].what);
        all.insert(all.end(), problems->begin(), problems->end());
    }
    if (!all.empty() || context.output != Output::text) print_problems(context, all, doubts);
    return finish_output(context, all.empty() ? Exit::done : Exit::usage);
}

Exit config_show(const Context& context, const ConfigOptions& options) {
    auto files = files_of(context, options, false);
    if (!files) return fail(context, files.error());
    if (context.output == Output::json && files->size() > 1)
        return fail(context, error(Errc::bad_input, "-o json shows one file at a time",
                                   "raftctl config show " + files->front() + " -o json"));
    for (const std::string& file : *files) {
        if (files->size() > 1 && context.output == Output::text) write_out("## " + file + "\n");
        if (auto shown = show_one(context, file); !shown) return fail(context, shown.error());
    }
    return finish_output(context, Exit::done);
}

}  // namespace

void add_config(Command& raftctl) {
    Command& command = raftctl.add({.name = "config",
                                    .arguments = "check|show [FILE...]",
                                    .group = "diagnostics",
                                    .summary = "check and show the configuration files",
                                    .examples = "raftctl config check\nraftctl config show n1/raftd.toml"});
    Command& check = command.add({.name = "check",
                                  .summary = "report every problem with file, line and column",
                                  .examples = "raftctl config check\nraftctl config check n1/raftd.toml"});
    check.text("FILE", check.runs(config_check).files,
               "default: cluster.toml and each raftd.toml and gateway.toml on this machine");
    Command& show =
        command.add({.name = "show",
                     .summary = "show every setting with its value, default and origin",
                     .examples = "raftctl config show\nraftctl config show n1/raftd.toml -o json"});
    show.text("FILE", show.runs(config_show).files, "default: each raftd.toml on this machine");
}

}  // namespace raftd::cli
