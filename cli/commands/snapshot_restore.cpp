// `raftctl snapshot restore`: a new cluster, on this machine or several, that begins with a backup or with
// what a stopped member holds. `raftctl recover --force-new-cluster` is the same under the name that is
// looked for when the quorum is lost for good; it also compares survivors.
#include <algorithm>
#include <filesystem>

#include "base/uuid.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/observe.h"
#include "cli/files/directory_builder.h"
#include "cli/files/disk_probe.h"
#include "cli/files/files.h"
#include "cli/files/initial_members.h"
#include "cli/files/restored_cluster.h"
#include "cli/files/staging_dir.h"
#include "cli/files/tls_files.h"
#include "cli/local/credentials.h"
#include "cli/local/local_member.h"
#include "conf/load.h"
#include "snapshot/state/leveldb_store.h"
#include "view/position.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct RestoreOptions {
    std::string from{}, dir{};
    uint32_t nodes = 0;      // 0: as many voters as there were, unless `config` says
    std::string config{};    // a cluster.toml
    std::string to{};        // LSN or @TIME; empty: all
    uint16_t base_port = 0;  // 0: the default
    bool yes = false;
    bool dry_run = false;
    // Of `recover`, which without `nodes` and `config` makes a cluster of that member alone:
    bool recover = false, force_new_cluster = false;
    bool is_single_member() const { return recover && nodes == 0 && config.empty(); }
};

using snapshot::RestoreTarget;

constexpr Duration kLostClusterQueryTimeout = seconds(2);

/// Members on this machine.
Result<conf::ClusterSpec> make_local_spec(const RestoreSource& source, const RestoreOptions& options,
                                          const fs::path& directory) {
    conf::ClusterSpec spec;
    spec.name = source.dir.genesis.cluster_name;
    spec.id = {random_number(), random_number()};  // two survivors make two clusters
    if (options.is_single_member()) {
        const snapshot::MemberInfo& self = source.self();
        spec.members.push_back({.id = NodeId{1},
                                .name = self.name,
                                .peer = self.peer,
                                .client = self.client,
                                .data = self.name});
        return spec;
    }
    InitialMembers initial;
    initial.voters = options.nodes;
    if (options.base_port != 0) initial.base_port = options.base_port;
    initial.parent_directory = directory.parent_path().string();
    // The new cluster may take over the original's ports if the original is lost or the user chose the ports.
    if (options.recover || options.base_port != 0) initial.replaced_cluster = source.dir.genesis.cluster_id;
    if (initial.voters == 0)
        for (const Member& member : source.config.membership.current) initial.voters += !member.learner;
    TRY_VOID(add_local_members(initial, spec));
    return spec;
}

Error same_cluster_id_error(const RestoreSource& source, const std::string& config) {
    return error(Errc::conflict,
                 config + " has the id of the cluster that was saved, " +
                     to_hex(source.dir.genesis.cluster_id) + ": the same LSNs would name different records",
                 "give [cluster] id another 32 hex digits, the same on all machines");
}

Result<conf::NodeSettings> load_member_settings(const RestoreSource& source) {
    return conf::load_node_settings((fs::path(source.dir.path).parent_path() / "raftd.toml").string());
}

/// Returns whether the original cluster used TLS, or std::nullopt if that cannot be determined.
std::optional<bool> source_uses_tls(const RestoreSource& source) {
    if (source.has_log) {
        if (const auto settings = load_member_settings(source)) return !settings->tls.folder.empty();
    } else if (const auto recorded = source.backup->has_tls()) {
        return recorded;
    }
    const auto enclosing = find_enclosing_cluster();
    if (!enclosing || enclosing->spec->id != source.dir.genesis.cluster_id) return std::nullopt;
    return locate_ca(enclosing->dir, *enclosing->spec) != CaLocation::none;
}

/// Returns the settings of the new members. They are based on those of the stopped member, if there is one.
conf::NodeSettings make_restored_settings(const RestoreSource& source, const RestoreOptions& options) {
    conf::NodeSettings settings;
    if (source.has_log)
        if (auto old = load_member_settings(source)) settings = std::move(*old);
    if (!options.is_single_member()) settings.listen_peer.clear(), settings.listen_client.clear();
    if (!source_uses_tls(source).value_or(false)) return settings;
    // Certificates name their cluster, so the new one needs its own: until it has them, it doesn't start. The
    // setting for a time without TLS no longer applies.
    settings.listen_exposure = conf::NodeSettings().listen_exposure;
    settings.tls.folder = "tls";
    return settings;
}

/// All that would be found only at the end, when everything has been written beside the folder.
Result<void> check_restore_target(const RestoreSource& source, const RestoredCluster& cluster) {
    const std::string& dir = cluster.dir;
    std::error_code ec;
    if (fs::exists(dir, ec) && !(fs::is_directory(dir, ec) && fs::is_empty(dir, ec)))
        return error(Errc::conflict, dir + " exists already",
                     "choose another folder: a restore never overwrites anything");
    const auto mounts = conf::read_text_file("/proc/self/mountinfo");
    const auto mount = mounts ? find_mount(*mounts, fs::weakly_canonical(dir, ec).string()) : std::nullopt;
    if (mount && fs::exists(dir, ec) && fs::equivalent(mount->point, dir, ec))
        return error(Errc::conflict, dir + " is a mount point, which can't be replaced by a new folder",
                     "choose a folder in it: " + shell_quote(dir + "/new"));
    uint64_t bytes = 0;  // at the least, for each member here
    if (source.backup)
        for (const auto& archive : source.backup->snapshot().archives) bytes += archive.file_bytes;
    const auto local_count =
        std::ranges::count_if(cluster.spec.members, [](const auto& member) { return !member.data.empty(); });
    return check_writable_dir(parent_dir(dir), bytes * static_cast<uint64_t>(local_count));
}

Result<RestoredCluster> plan_restore(const RestoreSource& source, const RestoreOptions& options) {
    RestoredCluster cluster;
    const fs::path old = fs::path(source.dir.path).parent_path().parent_path();
    const fs::path dir = options.dir.empty() ? old.string() + "-recovered" : options.dir;
    cluster.dir = (fs::absolute(dir).lexically_normal() / "").parent_path().string();
    if (options.config.empty()) {
        TRY(spec, make_local_spec(source, options, cluster.dir));
        cluster.spec = std::move(spec);
        renumber_members(cluster.spec, source.next_id);
    } else {
        TRY(spec, conf::load_cluster_spec(options.config));
        TRY(text, conf::read_text_file(options.config));
        cluster.spec = std::move(spec);
        if (cluster.spec.id == source.dir.genesis.cluster_id)
            return same_cluster_id_error(source, options.config);
        for (const conf::MemberSpec& member : cluster.spec.members)
            if (member.id == NodeId{})
                return error(Errc::bad_input, options.config + ": " + member.name + " has no id",
                             "number the members from 1 on, the same on all machines");
        TRY_VOID(check_cluster_id_unused(options.config, cluster.spec));
        if (!renumber_members(cluster.spec, source.next_id)) cluster.cluster_toml = text;
    }
    cluster.settings = make_restored_settings(source, options);
    // With --config, all machines must choose the same addresses, regardless of which ports are free there.
    for (conf::MemberSpec& member : cluster.spec.members)
        if (member.http.empty())
            member.http = default_http_address(member, cluster.spec.members,
                                               !cluster.settings.tls.folder.empty(), options.config.empty());
    cluster.salt_seed = random_number();
    cluster.should_continue = [] { return !is_interrupted(); };
    TRY_VOID(check_restore_target(source, cluster));
    return cluster;
}

Result<std::optional<RestoreTarget>> parse_restore_limit(const RestoreOptions& options) {
    if (options.to.empty()) return std::optional<RestoreTarget>();
    constexpr const char* kUsageHint =
        "raftctl snapshot restore FILE DIR --to 5000, or --to @2026-11-20T10:00";
    const auto parsed = parse_position(options.to, 0);
    if (!parsed) return wrap_error(parsed.error(), parsed.error().code, parsed.error().message, kUsageHint);
    const LogPosition& position = *parsed;
    if (position.kind == LogPosition::Kind::lsn)
        return std::optional(RestoreTarget{RestoreTarget::By::lsn, position.value});
    // With --config other machines read it too, and must end at the same record.
    if (position.is_local_time && !options.config.empty())
        return error(
            Errc::bad_input,
            "--to " + options.to + " has no time zone, so it may mean another time on another machine",
            "for what it means here: --to @" + std::to_string(position.value / 1000) +
                "; or add the zone, as in @2026-11-20T10:00Z");
    if (position.kind == LogPosition::Kind::time && !position.is_relative)
        return std::optional(RestoreTarget{RestoreTarget::By::time_ms, position.value});
    return error(Errc::bad_input, "--to " + options.to + " is neither an LSN nor @TIME", kUsageHint);
}

std::string format_names_with_ids(const conf::ClusterSpec& spec) {
    std::string names;
    for (const conf::MemberSpec& member : spec.members)
        names += (names.empty() ? "" : ", ") + member.name + " (id " + std::to_string(raw(member.id)) + ")";
    return names;
}

/// A backup, or the data directory of a member, which `lock` then keeps from being started.
Result<RestoreSource> open_restore_source(const RestoreOptions& options, io::Files& files,
                                          std::optional<io::asio::DirectoryLock>& lock) {
    if (options.from.empty() || (options.dir.empty() && !options.recover))
        return error(Errc::bad_input, "the name of a file or folder is empty",
                     "raftctl snapshot restore backup.tar fresh");
    std::error_code ec;
    const fs::path path =
        resolve_data_dir((fs::absolute(options.from).lexically_normal() / "").parent_path().string());
    const fs::path real = fs::canonical(path, ec);  // links are fine
    const std::string command =
        options.recover ? "raftctl recover --force-new-cluster " : "raftctl snapshot restore ";
    const std::string dir_argument = options.recover ? "" : " DIR";
    // What is made of it belongs to the owner of the folder.
    if (!ec && !can_redirect_to(path.parent_path(), real))
        return error(Errc::denied,
                     options.from + " leads to " + real.string() + ", which its owner doesn't own",
                     command + shell_quote(real.string()) + dir_argument + ", if that is the one");
    if (!options.recover && !fs::is_directory(path, ec))
        return open_backup_source(files, real.empty() ? options.from : real.string());
    auto acquired = lock_data_dir(path.string());
    if (!acquired) {
        Error failure = acquired.error();
        if (failure.code == Errc::conflict)
            failure.hint = "while a member runs, its cluster isn't lost: raftctl status";
        return failure;
    }
    lock.emplace(std::move(*acquired));
    return open_member_source(files, path.string());
}

/// Two clusters would go on from the same records, and the new one may take over the member's addresses.
Result<void> check_cluster_is_lost(const Context& context, const RestoreSource& member) {
    LocatedCluster cluster;
    cluster.spec.emplace().id = member.dir.identity.cluster_id;
    for (const auto& [id, info] : member.config.infos) cluster.endpoints.push_back(info.client);
    const fs::path member_dir = fs::path(member.dir.path).parent_path(),
                   file = member_dir.parent_path() / "cluster.toml";
    if (auto spec = conf::load_cluster_spec(file.string());
        spec && spec->id == member.dir.identity.cluster_id)
        for (const conf::MemberSpec& listed : spec->members) cluster.endpoints.push_back(listed.client);
    // Without a certificate nobody answers who asks for one; then the user alone knows.
    (void)load_credentials(context, member_dir.parent_path().string());
    const ClusterView view = observe(cluster, std::min(context.timeout, kLostClusterQueryTimeout));
    if (view.leader == nullptr || !view.count_voters(&MemberView::is_connected).has_quorum()) return {};
    return error(Errc::conflict, "the cluster isn't lost: " + format_summary(view),
                 "raftctl start " + shell_quote(member.dir.identity.name) +
                     " brings this member back; raftctl snapshot save FILE saves what the cluster has");
}

/// What is applied is committed, and all of a snapshot. The state is only a cache, so it is no error if it
/// can't be read.
std::optional<uint64_t> known_commit_index(const RestoreSource& member) {
    std::optional<uint64_t> committed;
    if (const auto& latest = member.dir.current.snapshot) committed = raw(latest->at.index);
    auto store = snapshot::LevelDbFactory(member.dir.path + "/state").open_existing();
    if (!store) return committed;
    auto mark = (*store)->marker();
    return mark && *mark ? std::max(committed, std::optional(raw((*mark)->applied.index))) : committed;
}

/// What survivors are compared by.
Json survivor_to_json(const RestoreSource& member) {
    return Json::object()
        .add("name", member.dir.identity.name)
        .add("cluster", member.dir.identity.cluster_name)
        .add("cluster_id", to_hex(member.dir.identity.cluster_id))
        .add("term", raw(member.last.term))
        .add("last_index", raw(member.last.index))
        .add("first_lsn", raw(member.first_lsn))
        .add("last_lsn", raw(member.last.lsn_next) - 1)
        .add("commit_index", known_commit_index(member));
}

std::string format_survivor(const RestoreSource& member) {
    const uint64_t first = raw(member.first_lsn), next = raw(member.last.lsn_next);
    const std::string line = member.dir.identity.name + " of " + member.dir.identity.cluster_name +
                             ": term " + std::to_string(raw(member.last.term)) + ", last entry " +
                             std::to_string(raw(member.last.index)) + ", " + format_record_range(first, next);
    const auto committed = known_commit_index(member);
    if (!committed) return line + ", committed as far as the others know\n";
    return line + ", committed at least up to entry " + std::to_string(*committed) + "\n";
}

/// Shows what the member has, and asks: only the cluster itself could say what it lacks. Nothing: go on.
std::optional<ExitCode> confirm_recovery(const Context& context, const RestoreSource& member,
                                         const RestoreOptions& options, const std::string& dir) {
    const bool is_summary = options.yes && !options.dry_run;  // otherwise the user decides based on this line
    if (context.output == Output::text && !(is_summary && context.quiet)) write_text(format_survivor(member));
    if (options.dry_run) {
        if (context.output != Output::text) print_json(survivor_to_json(member).add_null("folder"));
        return finish_output(context, ExitCode::success);
    }
    print_hint(context,
               "compare the other survivors by raftctl recover --force-new-cluster DATA_DIR --dry-run: the "
               "one "
               "with the highest term, then the highest last entry, has the most");
    return confirm(context, LocatedCluster{}, {options.yes},
                   "make a new cluster from it, in " + dir + ", without what only the other members have");
}

Json restore_result_to_json(const RestoreSource& source, const RestoredCluster& cluster, bool is_recovery) {
    if (is_recovery)  // there `cluster_id` is the old one's
        return survivor_to_json(source)
            .add("new_cluster_id", to_hex(cluster.spec.id))
            .add("new_id", raw(cluster.spec.members.front().id));
    return Json::object()
        .add("cluster", cluster.spec.name)
        .add("cluster_id", to_hex(cluster.spec.id))
        .add("former_cluster_id", to_hex(source.dir.genesis.cluster_id))
        .add("index", raw(source.last.index))
        .add("first_lsn", raw(source.first_lsn))
        .add("lsn", raw(source.last.lsn_next) - 1);
}

void warn_about_tls(const Context& context, const RestoreSource& source) {
    const std::optional<bool> had_tls = source_uses_tls(source);
    if (!had_tls)
        print_note(context,
                   "warning: cannot tell whether the original cluster used TLS. The new cluster does not; to "
                   "enable TLS, run raftctl tls init in its directory before you start it");
    else if (*had_tls)
        print_note(
            context,
            "warning: the original cluster used TLS, so the new cluster will not start until raftctl tls "
            "init has created its certificates. Clients need new certificates and tokens too");
}

void print_restore_result(const Context& context, const RestoreSource& source, const RestoredCluster& cluster,
                          const snapshot::Genesis& manifest, const RestoreOptions& options) {
    const std::string genesis = to_hex(snapshot::genesis_hash(manifest));
    if (context.output != Output::text) {
        Json members = Json::array();
        for (const conf::MemberSpec& member : cluster.spec.members) {
            Json entry = Json::object();
            entry.add("id", raw(member.id)).add("name", member.name).add("peer", member.peer);
            entry.add("client", member.client).add("role", member.learner ? "learner" : "voter");
            members.add(entry.add("folder", null_if_empty(member.data)));
        }
        Json json = restore_result_to_json(source, cluster, options.recover);
        print_json(json.add("folder", cluster.dir).add("genesis", genesis).add("members", members));
        return warn_about_tls(context, source);
    }
    print_note(context, "made " + cluster.dir + ": a new cluster, id " + to_hex(cluster.spec.id) + ", of " +
                            format_names_with_ids(cluster.spec) + ", with " +
                            format_record_range(raw(source.first_lsn), raw(source.last.lsn_next)) + " of " +
                            source.dir.genesis.cluster_name + " (" + to_hex(source.dir.genesis.cluster_id) +
                            ")");
    warn_about_tls(context, source);
    const auto enclosing = find_enclosing_cluster();
    const bool needs_tls = !cluster.settings.tls.folder.empty() ||
                           (enclosing && enclosing->spec->id == source.dir.genesis.cluster_id &&
                            locate_ca(enclosing->dir, *enclosing->spec) != CaLocation::none);
    std::string hint = "cd " + shell_quote(cluster.dir) +
                       (needs_tls ? " && raftctl tls init && raftctl start" : " && raftctl start");
    if (options.is_single_member()) hint += "; then raftctl member add for each further member";
    const auto& members = cluster.spec.members;
    if (std::ranges::any_of(members, [](const auto& member) { return member.data.empty(); }))
        hint +=
            " --wait ready; do the same on the other machines, which must print the same genesis " + genesis;
    print_hint(context, hint);
}

Result<void> verify_with_progress(const Context& context, io::Files& files, const RestoreSource& source) {
    return verify_source(files, source, [&](size_t archive) {
        if (is_progress_enabled(context))
            print_note(context, "archive " + std::to_string(archive + 1) + " of " +
                                    std::to_string(source.backup->snapshot().archives.size()));
        return !is_interrupted();
    });
}

Result<ExitCode> execute_restore(const Context& context, const RestoreOptions& options, io::Files& files) {
    TRY(upto, parse_restore_limit(options));
    std::optional<io::asio::DirectoryLock> lock;
    TRY(source, open_restore_source(options, files, lock));
    if (lock) TRY_VOID(check_cluster_is_lost(context, source));
    RestoredCluster cluster;
    if (!options.dry_run || !options.recover) {  // before the long part
        TRY(planned, plan_restore(source, options));
        cluster = std::move(planned);
    }
    if (upto && upto->by == RestoreTarget::By::lsn) ignore_log_after(files, source, Lsn{upto->value});
    TRY_VOID(verify_with_progress(context, files, source));
    Context unquiet = context;  // -q must not hide a loss of records
    unquiet.quiet = false;
    for (const std::string& warning : source.warnings) print_note(unquiet, "warning: " + warning);
    if (upto) TRY_VOID(truncate_source(files, source, *upto));
    if (const uint64_t last = raw(source.last.lsn_next) - 1;
        upto && upto->by == RestoreTarget::By::lsn && last < upto->value)
        print_note(context, "warning: record " + options.to +
                                " is in a batch that goes on after it, and a batch is " +
                                "restored whole or not at all: the last record is " + std::to_string(last));
    if (lock)
        if (auto exit = confirm_recovery(context, source, options, cluster.dir)) return *exit;
    if (options.dry_run) return *confirm(context, LocatedCluster{}, {.dry_run = true}, "");
    bool has_staging_dir = false;
    cluster.on_staging_created = [&has_staging_dir] { has_staging_dir = true; };
    auto genesis = create_restored_cluster(files, source, cluster);
    if (!genesis && has_staging_dir) remove_tree(staging_dir_path(cluster.dir));
    if (!genesis) return genesis.error();
    if (!options.config.empty() && cluster.cluster_toml.empty())
        print_note(context, "ids of the members in " + cluster.dir +
                                "/cluster.toml begin after those already used: " +
                                format_names_with_ids(cluster.spec));
    print_restore_result(context, source, cluster, *genesis, options);
    return finish_output(context, ExitCode::success);
}

ExitCode snapshot_restore(const Context& context, const RestoreOptions& given) {
    const auto from = resolve_data_path(context, given.from);
    if (!from) return fail(context, from.error());
    RestoreOptions options = given;
    options.from = *from;
    io::asio::FileTable table;
    OwnerFiles files(table);
    auto result = execute_restore(context, options, files);
    if (result) return *result;
    const ExitCode exit = fail(context, result.error());
    return is_interrupted() ? ExitCode::interrupted : exit;
}

void add_restore_flags(Command& command, RestoreOptions& options, const std::string& voters) {
    Flag nodes = command.add_number("--nodes N", options.nodes,
                                    "create this many voters on this machine; default: " + voters, {1});
    command
        .add_string("--config FILE", options.config,
                    "the new cluster's cluster.toml, the same on all machines")
        .excludes(nodes);
    command.add_string(
        "--to LSN|@TIME", options.to,
        "only whole batches up to this LSN or @TIME; of a backup without producers and cursors");
    command.add_number("--base-port N", options.base_port, "first port to try for --nodes", {1});
    command.add_flag("--yes", options.yes, "don't ask for confirmation");
}

}  // namespace

void add_snapshot_restore(Command& snapshot) {
    Command& restore = snapshot.add_subcommand(
        {.name = "restore",
         .summary = "create a new cluster from a backup or a stopped member",
         .examples = "raftctl snapshot restore backup.tar fresh\n"
                     "raftctl snapshot restore backup.tar fresh --config cluster.toml "
                     "--to @2026-11-20T10:00Z"});
    RestoreOptions& options = restore.set_handler(snapshot_restore);
    restore
        .add_string("FILE", options.from,
                    "a file made by snapshot save, or a stopped member's data directory")
        .required();
    restore.add_string("DIR", options.dir, "folder for the new cluster; nothing may be in it").required();
    restore.add_flag("--dry-run", options.dry_run, "only check FILE, and show what a stopped member has");
    add_restore_flags(restore, options, "as many as there were");
}

void add_recover(Command& raftctl) {
    Command& recover = raftctl.add_subcommand(
        {.name = "recover",
         .arguments = "DATA_DIR",
         .group = "running",
         .summary = "create a new cluster from one member, when the quorum is lost for good",
         .examples = "raftctl recover --force-new-cluster n1/data --dry-run\n"
                     "raftctl recover --force-new-cluster n1/data --nodes 3 --yes"});
    RestoreOptions& options = recover.set_handler(snapshot_restore, {.recover = true});
    recover.add_string("DATA_DIR", options.from, "of a stopped member, such as n1/data").required();
    recover
        .add_flag("--force-new-cluster", options.force_new_cluster,
                  "accept that what only the lost members had is gone, and that clients must reconnect")
        .required();
    recover.add_string("--into DIR", options.dir,
                       "folder for the new cluster; default: the old one's name with -recovered");
    recover.add_flag("--dry-run", options.dry_run,
                     "only show term, last entry and commit, to compare survivors");
    add_restore_flags(recover, options, "that member alone, at its old addresses");
}

}  // namespace raftd::cli
