#include "cli/membership/placement.h"

#include <sys/stat.h>

#include "base/format.h"
#include "base/layout.h"
#include "base/os_error.h"
#include "cli/membership/member_edit.h"
#include "cli/tls/tls_files.h"
#include "conf/edit.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "conf/units.h"
#include "io/asio/tls.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

bool has_entry(const fs::path& path) {
    std::error_code ec;
    return fs::exists(fs::symlink_status(path, ec));
}

bool is_below(const fs::path& inner, const fs::path& outer) {
    const fs::path relative = inner.lexically_relative(outer);
    return !relative.empty() && *relative.begin() != "..";
}

bool is_same_disk(const fs::path& one, const fs::path& other) {
    struct stat one_info {};
    struct stat other_info {};
    return ::stat(one.c_str(), &one_info) == 0 && ::stat(other.c_str(), &other_info) == 0 &&
           one_info.st_dev == other_info.st_dev;
}

/// Returns the first of `base`-2, `base`-3 and so on that does not exist in `parent`.
std::string unused_name(const fs::path& parent, const std::string& base) {
    for (int suffix = 2;; ++suffix) {
        const std::string name = fmt::format("{}-{}", base, suffix);
        if (!has_entry(parent / name)) return name;
    }
}

/// Returns `data` in cluster.toml for a member whose requested directory `old_dir` is in use.
std::string choose_member_dir(const LocatedCluster& cluster, const conf::MemberSpec& member, const fs::path& old_dir) {
    const bool is_numbered = member.data.starts_with(member.name + "-");
    const bool is_parent_failed = is_disk_failure(probe_write_errno(old_dir.parent_path()));
    return unused_name(cluster.dir, is_numbered || is_parent_failed ? member.name : member.data);
}

/// Returns `data_dir` for the successor of the member in `old_dir`, on the disk that holds the old data.
Result<std::string> choose_data_dir(const Context& context, const std::string& name, const fs::path& old_dir) {
    const fs::path real_dir = follow_links(old_dir), real_data = follow_links(member_data_dir(old_dir));
    if (const int err = probe_write_errno(real_data); is_disk_failure(err)) {
        print_warning(context, fmt::format("cannot write to {}: {}; the new {} keeps its data in its own "
                                           "directory, on another disk",
                                           real_data.string(), std::strerror(err), name));
        return std::string("data");
    }

    // The new data must be outside of everything that the operator will delete along with the former member.
    const bool is_contained = is_below(real_data, real_dir) && is_same_disk(real_data, real_dir);
    const fs::path former = is_contained ? real_dir : real_data, parent = former.parent_path();
    if (is_contained && is_same_disk(real_dir, old_dir.parent_path())) return std::string("data");
    if (is_same_disk(former, parent) && !is_below(parent, real_dir))
        return (parent / unused_name(parent, former.filename().string())).string();

    return error(Errc::conflict,
                 fmt::format("{} is not empty, and its disk has no other place for the new {}; nothing was changed",
                             real_data.string(), name),
                 fmt::format("run raftctl stop {}; then mount an empty disk there, move the files away, or set "
                             "data_dir in {} to an empty directory; then run the same command again",
                             name, (old_dir / layout::kSettingsFile).string()));
}

/// Returns the text of `file`, which its directory's owner could have replaced with a link to a secret.
Result<std::string> read_as_owner(const fs::path& file) {
    const ScopedImpersonation as_owner(file.parent_path());
    return conf::read_text_file(file.string());
}

Result<void> edit_settings(DirectoryBuilder& builder, const fs::path& dir, std::string text,
                           const std::vector<conf::StringSetting>& settings) {
    for (const conf::StringSetting& setting : settings) {
        TRY(edited, conf::edit_node_toml(text, setting));
        text = std::move(edited);
    }
    return builder.write_file(dir, layout::kSettingsFile, text);
}

/// The directories of a former member and of the member that inherits its settings.
struct Succession {
    fs::path from, to;
};

/// Copies gateway.toml, and the certificates and secrets that the settings expect in the member's own directory.
/// Certificates from the cluster's own CA contain the member ID, so those are issued again instead.
Result<void> copy_named_files(DirectoryBuilder& builder, const Succession& dirs, const conf::NodeSettings& settings) {
    std::vector<std::string> files;
    if (io::asio::has_external_certificate(settings.tls.dir))
        files = io::asio::member_tls_files(settings.tls.dir).paths();
    if (const fs::path file = dirs.from / layout::kGatewaySettingsFile; has_entry(file)) {
        TRY(gateway, conf::load_gateway_settings(file.string()));
        files.insert(files.end(), {file.string(), gateway.certificate, gateway.key, gateway.signing_secret_file});
    }

    for (const fs::path file : files) {
        if (!is_below(file, dirs.from) || !has_entry(file)) continue;
        fs::path dir = dirs.to;
        for (const fs::path& part : file.lexically_relative(dirs.from).parent_path()) {
            dir /= part;
            TRY_VOID(builder.create_dir(dir));
        }

        TRY(text, read_as_owner(file));
        TRY_VOID(builder.write_file(dir, file.filename().string(), text));
    }
    return {};
}

/// Returns the directory whose raftd.toml the new `member` keeps or inherits. That file may be missing.
fs::path find_settings_dir(const LocatedCluster& cluster, const pb::MemberList& list, const conf::MemberSpec& member) {
    const fs::path requested = conf::resolve_relative_to_file(cluster.file, member.data);
    const pb::MemberInfo* old = find_by_name(list, member.name);
    if (old == nullptr || has_entry(requested / layout::kSettingsFile)) return requested;

    // cluster.toml may name a new directory for the member.
    for (const LocalMember& local : scan_member_dirs(cluster))
        if (raw(local.spec.id) == old->id()) return local.dir;
    return requested;
}

Result<void> inherit_settings(const Context& context, const LocatedCluster& cluster, const Succession& dirs,
                              const std::string& name, const std::string& data_dir, DirectoryBuilder& builder,
                              conf::NodeSettings defaults) {
    const fs::path old_file = dirs.from / layout::kSettingsFile;
    TRY_VOID(builder.create_dir(follow_links(dirs.to)));

    std::vector<conf::StringSetting> edits{
        {"", "cluster", cluster_file_setting(cluster.file, dirs.to)}, {"", "name", name}, {"", "data_dir", data_dir}};

    const Result<std::string> text = read_as_owner(old_file);
    if (!text) {
        print_warning(context, fmt::format("{}; {} uses the settings of a new member", text.error().message, name));
        defaults.cluster = edits.front().value;
        defaults.name = name;
        defaults.data_dir = data_dir;
        return builder.write_file(dirs.to, layout::kSettingsFile, conf::render_node_toml(defaults));
    }

    TRY(settings, conf::load_node_settings(old_file.string()));
    if (!settings.tls.dir.empty() && locate_ca(cluster.dir, *cluster.spec) == CaLocation::local)
        edits.push_back({"tls", "dir", "tls"});  // where raftctl puts the certificates that it issues
    TRY_VOID(edit_settings(builder, dirs.to, *text, edits));
    return copy_named_files(builder, dirs, settings);
}

/// Moves the addresses under [listen] to the ports of `member`, if those differ from the ports of `old`.
Result<void> update_listen_ports(DirectoryBuilder& builder, const fs::path& dir, const pb::MemberInfo& old,
                                 const conf::MemberSpec& member) {
    const fs::path file = dir / layout::kSettingsFile;
    TRY(settings, conf::load_node_settings(file.string()));

    std::vector<conf::StringSetting> edits;
    for (const auto& [key, listen, before, after] :
         {std::tuple{"peer", settings.listen_peer, old.peer(), member.peer},
          std::tuple{"client", settings.listen_client, old.client(), member.client}}) {
        std::optional<conf::HostPort> address = conf::parse_host_port(listen);
        const std::optional<conf::HostPort> advertised = conf::parse_host_port(after);
        if (!address || !advertised || before == after) continue;
        address->port = advertised->port;
        edits.push_back({"listen", key, conf::format_host_port(*address)});
    }

    if (edits.empty()) return {};
    TRY(text, read_as_owner(file));
    return edit_settings(builder, dir, text, edits);
}

}  // namespace

conf::NodeSettings inherit_shared_settings(const conf::NodeSettings& model, const conf::MemberSpec& member) {
    conf::NodeSettings settings;
    settings.raft = model.raft;
    settings.listen_users = model.listen_users;
    settings.log.record_bytes_max = model.log.record_bytes_max;
    settings.log.buffer_bytes = std::max(settings.log.buffer_bytes, 2 * model.log.record_bytes_max);  // the minimum

    const bool is_exposed = !conf::is_loopback(member.peer) || !conf::is_loopback(member.client);
    if (is_exposed && model.tls.dir.empty()) settings.listen_exposure = model.listen_exposure;
    return settings;
}

std::optional<conf::NodeSettings> find_shared_settings(const LocatedCluster& cluster, const pb::MemberList& list,
                                                       const conf::MemberSpec& member) {
    if (!cluster.spec) return std::nullopt;
    for (const LocalMember& local : scan_member_dirs(cluster)) {
        if (find_by_id(list, local.spec.id) == nullptr) continue;
        if (const auto model = conf::load_node_settings(local.config_file()))
            return inherit_shared_settings(*model, member);
    }
    return std::nullopt;
}

Result<conf::NodeSettings> predict_settings(const LocatedCluster& cluster, const pb::MemberList& list,
                                            const conf::MemberSpec& member) {
    const auto own =
        conf::load_node_settings((find_settings_dir(cluster, list, member) / layout::kSettingsFile).string());
    if (own || own.error().code == Errc::bad_input) return own;
    return find_shared_settings(cluster, list, member).value_or(conf::NodeSettings());
}

Result<void> place_member(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                          const conf::NodeSettings& defaults, conf::MemberSpec& member, DirectoryBuilder& builder) {
    const auto dir_of = [&] { return fs::path(conf::resolve_relative_to_file(cluster.file, member.data)); };
    const fs::path requested = dir_of(), data = member_data_dir(requested);
    const pb::MemberInfo* old = find_by_name(list, member.name);
    TRY_VOID(check_can_place(cluster.dir, requested));
    TRY_VOID(check_can_place(requested, data));

    if (!is_vacant_dir(data)) {
        TRY(data_dir, choose_data_dir(context, member.name, requested));
        member.data = choose_member_dir(cluster, member, requested);
        TRY_VOID(inherit_settings(context, cluster, {requested, dir_of()}, member.name, data_dir, builder, defaults));
        print_note(context, fmt::format("{} is not empty and stays as it is; {} uses the directory {}, with its data "
                                        "in {}",
                                        data.string(), member.name, member.data, member_data_dir(dir_of())));
        // The ports of a member that was removed earlier are unknown, and may belong to another member by now.
        if (old == nullptr) return update_listen_ports(builder, dir_of(), pb::MemberInfo(), member);
    } else if (old != nullptr && !has_entry(requested / layout::kSettingsFile)) {
        const fs::path old_dir = find_settings_dir(cluster, list, member);
        TRY_VOID(inherit_settings(context, cluster, {old_dir, requested}, member.name, "data", builder, defaults));
    }

    if (old == nullptr) return {};
    return update_listen_ports(builder, dir_of(), *old, member);
}

}  // namespace raftd::cli
