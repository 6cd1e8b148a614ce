// `raftctl snapshot restore`: a new cluster, on this machine or several, that begins with a backup or with
// what a stopped member holds. `raftctl recover --force-new-cluster` is the same under the name that is
// looked for when the quorum is lost for good; it also compares survivors.
#include <algorithm>
#include <filesystem>

#include "base/uuid.h"
#include "cli/cluster/consent.h"
#include "cli/cluster/credentials.h"
#include "cli/cluster/local.h"
#include "cli/cluster/view.h"
#include "cli/files/disk_probe.h"
#include "cli/files/files.h"
#include "cli/files/member_folder.h"
#include "cli/files/new_members.h"
#include "cli/files/restored_cluster.h"
#include "cli/files/tls_files.h"
#include "cli/files/unfinished.h"
#include "conf/load.h"
#include "snapshot/leveldb_store.h"
#include "view/place.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct RestoreOptions {
    std::string from{}, folder{};
    uint32_t nodes = 0;      // 0: as many voters as there were, unless `config` says
    std::string config{};    // a cluster.toml
    std::string to{};        // LSN or @TIME; empty: all
    uint16_t base_port = 0;  // 0: the default
    bool yes = false;
    bool dry_run = false;
    // Of `recover`, which without `nodes` and `config` makes a cluster of that member alone:
    bool recover = false, force_new_cluster = false;
    bool alone() const { return recover && nodes == 0 && config.empty(); }
};

using snapshot::RestoreUpto;

constexpr Duration kLostAskTimeout = seconds(2);

/// Members on this machine.
Result<conf::ClusterSpec> local_spec(const Source& source, const RestoreOptions& options,
                                     const fs::path& directory) {
    conf::ClusterSpec spec;
    spec.name = source.dir.manifest.cluster_name;
    spec.id = {random_number(), random_number()};  // two survivors make two clusters
    if (options.alone()) {
        const snapshot::MemberInfo& self = source.self();
        spec.members.push_back({.id = NodeId{1},
                                .name = self.name,
                                .peer = self.peer,
                                .client = self.client,
                                .data = self.name});
        return spec;
    }
    NewMembers wanted;
    wanted.voters = options.nodes;
    if (options.base_port != 0) wanted.base_port = options.base_port;
    wanted.parent_directory = directory.parent_path().string();
    // The new cluster may take over the original's ports if the original is lost or the user chose the ports.
    if (options.recover || options.base_port != 0) wanted.replaced = source.dir.manifest.cluster_id;
    if (wanted.voters == 0)
        for (const Member& member : source.config.membership.now) wanted.voters += !member.learner;
    TRY_VOID(add_local_members(wanted, spec));
    return spec;
}

Error same_cluster(const Source& source, const std::string& config) {
    return error(Errc::conflict,
                 config + " has the id of the cluster that was saved, " +
                     to_hex(source.dir.manifest.cluster_id) + ": the same LSNs would name different records",
                 "give [cluster] id another 32 hex digits, the same on all machines");
}

Result<conf::NodeSettings> load_member_settings(const Source& source) {
    return conf::load_node_settings((fs::path(source.dir.path).parent_path() / "raftd.toml").string());
}

/// Returns whether the original cluster used TLS, or std::nullopt if that cannot be determined.
std::optional<bool> has_tls(const Source& source) {
    if (source.has_log) {
        if (const auto settings = load_member_settings(source)) return !settings->tls.folder.empty();
    } else if (const auto recorded = source.saved->has_tls()) {
        return recorded;
    }
    const auto here = find_folder_cluster();
    if (!here || here->spec->id != source.dir.manifest.cluster_id) return std::nullopt;
    return signing_of(here->folder, *here->spec) != Signing::nowhere;
}

/// Returns the settings of the new members. They are based on those of the stopped member, if there is one.
conf::NodeSettings new_settings(const Source& source, const RestoreOptions& options) {
    conf::NodeSettings settings;
    if (source.has_log)
        if (auto old = load_member_settings(source)) settings = std::move(*old);
    if (!options.alone()) settings.listen_peer.clear(), settings.listen_client.clear();
    if (!has_tls(source).value_or(false)) return settings;
    // Certificates name their cluster, so the new one needs its own: until it has them, it doesn't start. The
    // setting for a time without TLS no longer applies.
    settings.listen_exposure = conf::NodeSettings().listen_exposure;
    settings.tls.folder = "tls";
    return settings;
}

/// All that would be found only at the end, when everything has been written beside the folder.
Result<void> check_target(const Source& source, const RestoredCluster& cluster) {
    const std::string& folder = cluster.folder;
    std::error_code fault;
    if (fs::exists(folder, fault) && !(fs::is_directory(folder, fault) && fs::is_empty(folder, fault)))
        return error(Errc::conflict, folder + " exists already",
                     "choose another folder: a restore never overwrites anything");
    const auto mounts = conf::read_text("/proc/self/mountinfo");
    const auto mount =
        mounts ? mount_of(*mounts, fs::weakly_canonical(folder, fault).string()) : std::nullopt;
    if (mount && fs::exists(folder, fault) && fs::equivalent(mount->point, folder, fault))
        return error(Errc::conflict, folder + " is a mount point, which can't be replaced by a new folder",
                     "choose a folder in it: " + shell_word(folder + "/new"));
    uint64_t bytes = 0;  // at the least, for each member here
    if (source.saved)
        for (const auto& archive : source.saved->snapshot().archives) bytes += archive.file_bytes;
    const auto here =
        std::ranges::count_if(cluster.spec.members, [](const auto& one) { return !one.data.empty(); });
    return check_place(folder_above(folder), bytes * static_cast<uint64_t>(here));
}

Result<RestoredCluster> plan(const Source& source, const RestoreOptions& options) {
    RestoredCluster cluster;
    const fs::path old = fs::path(source.dir.path).parent_path().parent_path();
    const fs::path folder = options.folder.empty() ? old.string() + "-recovered" : options.folder;
    cluster.folder = (fs::absolute(folder).lexically_normal() / "").parent_path().string();
    if (options.config.empty()) {
        TRY(spec, local_spec(source, options, cluster.folder));
        cluster.spec = std::move(spec);
        raise_ids(cluster.spec, source.next_id);
    } else {
        TRY(spec, conf::load_cluster_spec(options.config));
        TRY(text, conf::read_text(options.config));
        cluster.spec = std::move(spec);
        if (cluster.spec.id == source.dir.manifest.cluster_id) return same_cluster(source, options.config);
        for (const conf::MemberSpec& member : cluster.spec.members)
            if (member.id == NodeId{})
                return error(Errc::bad_input, options.config + ": " + member.name + " has no id",
                             "number the members from 1 on, the same on all machines");
        TRY_VOID(check_unused(options.config, cluster.spec));
        if (!raise_ids(cluster.spec, source.next_id)) cluster.cluster_toml = text;
    }
    cluster.settings = new_settings(source, options);
    // With --config, all machines must choose the same addresses, regardless of which ports are free there.
    for (conf::MemberSpec& member : cluster.spec.members)
        if (member.http.empty())
            member.http = default_http(member, cluster.spec.members, !cluster.settings.tls.folder.empty(),
                                       options.config.empty());
    cluster.salt_seed = random_number();
    cluster.go_on = [] { return !interrupted(); };
    TRY_VOID(check_target(source, cluster));
    return cluster;
}

Result<std::optional<RestoreUpto>> upto_of(const RestoreOptions& options) {
    if (options.to.empty()) return std::optional<RestoreUpto>();
    constexpr const char* kForms = "raftctl snapshot restore FILE DIR --to 5000, or --to @2026-11-20T10:00";
    const auto parsed = parse_place(options.to, 0);
    if (!parsed) return wrap_error(parsed.error(), parsed.error().code, parsed.error().what, kForms);
    const LogPosition& place = *parsed;
    if (place.kind == LogPosition::Kind::lsn)
        return std::optional(RestoreUpto{RestoreUpto::By::lsn, place.value});
    // With --config other machines read it too, and must end at the same record.
    if (place.local_time && !options.config.empty())
        return error(
            Errc::bad_input,
            "--to " + options.to + " has no time zone, so it may mean another time on another machine",
            "for what it means here: --to @" + std::to_string(place.value / 1000) +
                "; or add the zone, as in @2026-11-20T10:00Z");
    if (place.kind == LogPosition::Kind::time && !place.relative)
        return std::optional(RestoreUpto{RestoreUpto::By::time_ms, place.value});
    return error(Errc::bad_input, "--to " + options.to + " is neither an LSN nor @TIME", kForms);
}

std::string names_of(const conf::ClusterSpec& spec) {
    std::string names;
    for (const conf::MemberSpec& member : spec.members)
        names += (names.empty() ? "" : ", ") + member.name + " (id " + std::to_string(raw(member.id)) + ")";
    return names;
}

/// A backup, or the data directory of a member, which `lock` then keeps from being started.
Result<Source> open(const RestoreOptions& options, io::Files& files,
                    std::optional<io::asio::DirectoryLock>& lock) {
    if (options.from.empty() || (options.folder.empty() && !options.recover))
        return error(Errc::bad_input, "the name of a file or folder is empty",
                     "raftctl snapshot restore backup.tar fresh");
    std::error_code fault;
    const fs::path given =
        data_dir_of((fs::absolute(options.from).lexically_normal() / "").parent_path().string());
    const fs::path real = fs::canonical(given, fault);  // links are fine
    const std::string command =
        options.recover ? "raftctl recover --force-new-cluster " : "raftctl snapshot restore ";
    const std::string into = options.recover ? "" : " DIR";
    // What is made of it belongs to the owner of the folder.
    if (!fault && !may_name(given.parent_path(), real))
        return error(Errc::denied,
                     options.from + " leads to " + real.string() + ", which its owner doesn't own",
                     command + shell_word(real.string()) + into + ", if that is the one");
    if (!options.recover && !fs::is_directory(given, fault))
        return open_save(files, real.empty() ? options.from : real.string());
    auto taken = lock_data(given.string());
    if (!taken) {
        Error why = taken.error();
        if (why.code == Errc::conflict)
            why.hint = "while a member runs, its cluster isn't lost: raftctl status";
        return why;
    }
    lock.emplace(std::move(*taken));
    return open_member(files, given.string());
}

/// Two clusters would go on from the same records, and the new one may take over the member's addresses.
Result<void> check_lost(const Context& context, const Source& member) {
    LocatedCluster found;
    found.spec.emplace().id = member.dir.identity.cluster_id;
    for (const auto& [id, info] : member.config.infos) found.endpoints.push_back(info.client);
    const fs::path own = fs::path(member.dir.path).parent_path(), file = own.parent_path() / "cluster.toml";
    if (auto spec = conf::load_cluster_spec(file.string());
        spec && spec->id == member.dir.identity.cluster_id)
        for (const conf::MemberSpec& listed : spec->members) found.endpoints.push_back(listed.client);
    // Without a certificate nobody answers who asks for one; then the user alone knows.
    (void)take_credentials(context, own.parent_path().string());
    const ClusterView view = observe(found, std::min(context.timeout, kLostAskTimeout));
    if (view.leader == nullptr || !view.voters(&MemberView::linked).decide()) return {};
    return error(Errc::conflict, "the cluster isn't lost: " + closing_sentence(view),
                 "raftctl start " + shell_word(member.dir.identity.name) +
                     " brings this member back; raftctl snapshot save FILE saves what the cluster has");
}

/// What is applied is committed, and all of a snapshot. The state is only a cache, so it is no error if it
/// can't be read.
std::optional<uint64_t> committed_of(const Source& member) {
    std::optional<uint64_t> committed;
    if (const auto& taken = member.dir.current.snapshot) committed = raw(taken->at.index);
    auto store = snapshot::LevelDbMaker(member.dir.path + "/state").open_existing();
    if (!store) return committed;
    auto mark = (*store)->mark();
    return mark && *mark ? std::max(committed, std::optional(raw((*mark)->applied.index))) : committed;
}

/// What survivors are compared by.
Json facts_of(const Source& member) {
    return Json::object()
        .add("name", member.dir.identity.name)
        .add("cluster", member.dir.identity.cluster_name)
        .add("cluster_id", to_hex(member.dir.identity.cluster_id))
        .add("term", raw(member.last.term))
        .add("last_index", raw(member.last.index))
        .add("first_lsn", raw(member.first_lsn))
        .add("last_lsn", raw(member.last.lsn_next) - 1)
        .add("commit_index", committed_of(member));
}

std::string line_of(const Source& member) {
    const uint64_t first = raw(member.first_lsn), next = raw(member.last.lsn_next);
    const std::string line = member.dir.identity.name + " of " + member.dir.identity.cluster_name +
                             ": term " + std::to_string(raw(member.last.term)) + ", last entry " +
                             std::to_string(raw(member.last.index)) + ", " + text_of_records(first, next);
    const auto committed = committed_of(member);
    if (!committed) return line + ", committed as far as the others know\n";
    return line + ", committed at least up to entry " + std::to_string(*committed) + "\n";
}

/// Shows what the member has, and asks: only the cluster itself could say what it lacks. Nothing: go on.
std::optional<Exit> shown_and_refused(const Context& context, const Source& member,
                                      const RestoreOptions& options, const std::string& folder) {
    const bool is_summary = options.yes && !options.dry_run;  // otherwise the user decides based on this line
    if (context.output == Output::text && !(is_summary && context.quiet)) write_text(line_of(member));
    if (options.dry_run) {
        if (context.output != Output::text) print_json(facts_of(member).null("folder"));
        return finish_output(context, Exit::done);
    }
    note_hint(context,
              "compare the other survivors by raftctl recover --force-new-cluster DATA_DIR --dry-run: the "
              "one "
              "with the highest term, then the highest last entry, has the most");
    return refused(context, LocatedCluster{}, {options.yes},
                   "make a new cluster from it, in " + folder + ", without what only the other members have");
}

Json json_of(const Source& source, const RestoredCluster& cluster, bool recovered) {
    if (recovered)  // there `cluster_id` is the old one's
        return facts_of(source)
            .add("new_cluster_id", to_hex(cluster.spec.id))
            .add("new_id", raw(cluster.spec.members.front().id));
    return Json::object()
        .add("cluster", cluster.spec.name)
        .add("cluster_id", to_hex(cluster.spec.id))
        .add("former_cluster_id", to_hex(source.dir.manifest.cluster_id))
        .add("index", raw(source.last.index))
        .add("first_lsn", raw(source.first_lsn))
        .add("lsn", raw(source.last.lsn_next) - 1);
}

void warn_about_tls(const Context& context, const Source& source) {
    const std::optional<bool> had_tls = has_tls(source);
    if (!had_tls)
        note(context,
             "warning: cannot tell whether the original cluster used TLS. The new cluster does not; to "
             "enable TLS, run raftctl tls init in its directory before you start it");
    else if (*had_tls)
        note(context,
             "warning: the original cluster used TLS, so the new cluster will not start until raftctl tls "
             "init has created its certificates. Clients need new certificates and tokens too");
}

void print(const Context& context, const Source& source, const RestoredCluster& cluster,
           const snapshot::Manifest& made, const RestoreOptions& options) {
    const std::string genesis = to_hex(snapshot::genesis_hash(made));
    if (context.output != Output::text) {
        Json members = Json::array();
        for (const conf::MemberSpec& member : cluster.spec.members) {
            Json one = Json::object();
            one.add("id", raw(member.id)).add("name", member.name).add("peer", member.peer);
            one.add("client", member.client).add("role", member.learner ? "learner" : "voter");
            members.add(one.add("folder", if_any(member.data)));
        }
        Json json = json_of(source, cluster, options.recover);
        print_json(json.add("folder", cluster.folder).add("genesis", genesis).add("members", members));
        return warn_about_tls(context, source);
    }
    note(context, "made " + cluster.folder + ": a new cluster, id " + to_hex(cluster.spec.id) + ", of " +
                      names_of(cluster.spec) + ", with " +
                      text_of_records(raw(source.first_lsn), raw(source.last.lsn_next)) + " of " +
                      source.dir.manifest.cluster_name + " (" + to_hex(source.dir.manifest.cluster_id) + ")");
    warn_about_tls(context, source);
    const auto here = find_folder_cluster();
    const bool secured =
        !cluster.settings.tls.folder.empty() || (here && here->spec->id == source.dir.manifest.cluster_id &&
                                                 signing_of(here->folder, *here->spec) != Signing::nowhere);
    std::string next = "cd " + shell_word(cluster.folder) +
                       (secured ? " && raftctl tls init && raftctl start" : " && raftctl start");
    if (options.alone()) next += "; then raftctl member add for each further member";
    const auto& members = cluster.spec.members;
    if (std::ranges::any_of(members, [](const auto& member) { return member.data.empty(); }))
        next +=
            " --wait ready; do the same on the other machines, which must print the same genesis " + genesis;
    note_hint(context, next);
}

Result<void> check(const Context& context, io::Files& files, const Source& source) {
    return verify(files, source, [&](size_t archive) {
        if (shows_progress(context))
            note(context, "archive " + std::to_string(archive + 1) + " of " +
                              std::to_string(source.saved->snapshot().archives.size()));
        return !interrupted();
    });
}

Result<Exit> restore(const Context& context, const RestoreOptions& options, io::Files& files) {
    TRY(upto, upto_of(options));
    std::optional<io::asio::DirectoryLock> lock;
    TRY(source, open(options, files, lock));
    if (lock) TRY_VOID(check_lost(context, source));
    RestoredCluster cluster;
    if (!options.dry_run || !options.recover) {  // before the long part
        TRY(planned, plan(source, options));
        cluster = std::move(planned);
    }
    if (upto && upto->by == RestoreUpto::By::lsn) ignore_log_after(files, source, Lsn{upto->value});
    TRY_VOID(check(context, files, source));
    Context loud = context;  // -q must not hide a loss of records
    loud.quiet = false;
    for (const std::string& survived : source.notes) note(loud, "warning: " + survived);
    if (upto) TRY_VOID(cut_back(files, source, *upto));
    if (const uint64_t last = raw(source.last.lsn_next) - 1;
        upto && upto->by == RestoreUpto::By::lsn && last < upto->value)
        note(context, "warning: record " + options.to +
                          " is in a batch that goes on after it, and a batch is " +
                          "restored whole or not at all: the last record is " + std::to_string(last));
    if (lock)
        if (auto ended = shown_and_refused(context, source, options, cluster.folder)) return *ended;
    if (options.dry_run) return *refused(context, LocatedCluster{}, {.dry_run = true}, "");
    bool begun = false;
    cluster.begun = [&begun] { begun = true; };
    auto genesis = make_restored_cluster(files, source, cluster);
    if (!genesis && begun) remove_tree(unfinished_name(cluster.folder));
    if (!genesis) return genesis.error();
    if (!options.config.empty() && cluster.cluster_toml.empty())
        note(context, "ids of the members in " + cluster.folder +
                          "/cluster.toml begin after those already used: " + names_of(cluster.spec));
    print(context, source, cluster, *genesis, options);
    return finish_output(context, Exit::done);
}

Exit snapshot_restore(const Context& context, const RestoreOptions& given) {
    const auto from = resolve_data_path(context, given.from);
    if (!from) return fail(context, from.error());
    RestoreOptions options = given;
    options.from = *from;
    io::asio::FileTable table;
    OwnersFiles files(table);
    auto done = restore(context, options, files);
    if (done) return *done;
    const Exit exit = fail(context, done.error());
    return interrupted() ? Exit::interrupted : exit;
}

void add_common(Command& command, RestoreOptions& options, const std::string& voters) {
    Flag nodes = command.number("--nodes N", options.nodes,
                                "create this many voters on this machine; default: " + voters, {1});
    command.text("--config FILE", options.config, "the new cluster's cluster.toml, the same on all machines")
        .excludes(nodes);
    command.text("--to LSN|@TIME", options.to,
                 "only whole batches up to this LSN or @TIME; of a backup without producers and cursors");
    command.number("--base-port N", options.base_port, "first port to try for --nodes", {1});
    command.flag("--yes", options.yes, "don't ask for confirmation");
}

}  // namespace

void add_snapshot_restore(Command& snapshot) {
    Command& restore =
        snapshot.add({.name = "restore",
                      .summary = "create a new cluster from a backup or a stopped member",
                      .examples = "raftctl snapshot restore backup.tar fresh\n"
                                  "raftctl snapshot restore backup.tar fresh --config cluster.toml "
                                  "--to @2026-11-20T10:00Z"});
    RestoreOptions& options = restore.runs(snapshot_restore);
    restore.text("FILE", options.from, "a file made by snapshot save, or a stopped member's data directory")
        .required();
    restore.text("DIR", options.folder, "folder for the new cluster; nothing may be in it").required();
    restore.flag("--dry-run", options.dry_run, "only check FILE, and show what a stopped member has");
    add_common(restore, options, "as many as there were");
}

void add_recover(Command& raftctl) {
    Command& recover =
        raftctl.add({.name = "recover",
                     .arguments = "DATA_DIR",
                     .group = "running",
                     .summary = "create a new cluster from one member, when the quorum is lost for good",
                     .examples = "raftctl recover --force-new-cluster n1/data --dry-run\n"
                                 "raftctl recover --force-new-cluster n1/data --nodes 3 --yes"});
    RestoreOptions& options = recover.runs(snapshot_restore, {.recover = true});
    recover.text("DATA_DIR", options.from, "of a stopped member, such as n1/data").required();
    recover
        .flag("--force-new-cluster", options.force_new_cluster,
              "accept that what only the lost members had is gone, and that clients must reconnect")
        .required();
    recover.text("--into DIR", options.folder,
                 "folder for the new cluster; default: the old one's name with -recovered");
    recover.flag("--dry-run", options.dry_run, "only show term, last entry and commit, to compare survivors");
    add_common(recover, options, "that member alone, at its old addresses");
}

}  // namespace raftd::cli
