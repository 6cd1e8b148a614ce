#include "cli/local/preflight.h"

#include <cerrno>
#include <cstring>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "cli/local/address_check.h"
#include "cli/local/ports.h"
#include "cli/local/supervision.h"
#include "cli/local/survey.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/units.h"
#include "daemon/bootstrap/member_keys.h"
#include "io/asio/access_rules.h"
#include "io/asio/resolver.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

/// Checks the member's certificates as the daemon does. Validity dates are checked only if `is_running`: a
/// wrong clock after a power loss must not prevent a start, but a working member should not be restarted with
/// an expired certificate.
Result<void> check_member_certificates(const LocalMember& member, const conf::NodeSettings& settings,
                                       const std::string& peer, bool is_running) {
    const std::string& dir = settings.tls.dir;
    TRY(keys, daemon::load_member_keys(settings, is_running));
    if (keys == nullptr) return {};

    // If `peer` is unknown, cluster.toml is the best guess. It is used only for a running member, because a wrong
    // refusal leaves that member running.
    if (const auto address = conf::parse_host_port(peer.empty() && is_running ? member.spec.peer : peer))
        TRY_VOID(check_own_host(keys->principal(), address->host, dir));

    const auto identity = read_identity(member.data_dir);
    if (!identity) return {};  // the daemon reports problems with its data directory
    return snapshot::check_certificate(*identity, keys->principal(), dir);
}

/// Returns a description such as "n2 of prod (/srv/prod)" for a member, or else the program name and PID.
std::string describe_process(pid_t pid) {
    if (has_lost_directory(pid))
        return fmt::format("{} (pid {}), whose directory was deleted, moved or replaced", process_name(pid), pid);
    const std::string config = process_config_file(pid);
    const auto settings = load_process_settings(config);
    if (!settings) return fmt::format("{} (pid {})", process_name(pid), pid);
    const std::string file = conf::resolve_relative_to_file(config, settings->cluster);
    const auto spec = conf::load_cluster_spec(file);
    return fmt::format("{}{} ({})", settings->name, spec ? " of " + spec->name : std::string(),
                       fs::path(file).parent_path().string());
}

/// Checks that the daemon would accept its data directory, so that a typo cannot take down a running member.
/// A missing directory is an error only for a restart. A start should still bring up the other members.
Result<void> check_data_dir(const LocalMember& member, const conf::NodeSettings& settings,
                            std::optional<ClusterId> cluster_id, bool is_running) {
    const auto text = conf::read_text_file(layout::identity_file(settings.data_dir));
    if (!text && !is_running) return {};
    if (!text)
        return wrap_error(
            text.error(), text.error().code,
            fmt::format("{}: data_dir: {}", member.config_file(), text.error().message),
            "correct data_dir in that file; if the data is lost: raftctl member replace " + member.spec.name);

    const auto identity = snapshot::parse_identity(*text);
    if (!identity && identity.error().code == Errc::too_new)
        return wrap_error(identity.error(), Errc::too_new, settings.data_dir + ": " + identity.error().message,
                          identity.error().hint);
    if (!identity) return {};  // the daemon reports a malformed identity file

    for (const std::string& name : {settings.name, member.spec.name})
        if (auto checked = snapshot::check_owner(*identity, settings.data_dir, cluster_id, name); !checked)
            return wrap_error(checked.error(), Errc::bad_input, checked.error().message, checked.error().hint);
    return {};
}

struct ListenAddress {
    std::string member;
    std::string key, address;  // `key` is "peer" or "client"
    bool is_overridden;        // set in raftd.toml, not in cluster.toml
};

/// Fails if `member` could not listen on `listener`. Accepts the problems that `wait` lets the member wait out.
Result<void> check_can_listen(const LocalMember& member, const std::string& cluster_file, const ListenAddress& listener,
                              const std::vector<pid_t>& running, AddressWait wait) {
    const Duration timeout = wait == AddressWait::none ? io::asio::kBlockingLookupWait : seconds(1);
    if (const std::string reason = lookup_error(listener.address, timeout); !reason.empty()) {
        if (wait != AddressWait::none) return {};
        return error(Errc::conflict,
                     fmt::format("{} cannot start: cannot resolve {}: {}", member.spec.name, listener.address, reason),
                     "check the name, the name server and /etc/hosts");
    }

    const int err = probe_listen_errno(listener.address, running);
    if (err == EADDRNOTAVAIL && wait == AddressWait::unresolved_or_not_local) return {};
    if (err == 0) return {};

    const std::string message =
        fmt::format("{} cannot start: {}", member.spec.name, describe_listen_error(listener.address, err, running));
    if (const pid_t pid = find_conflicting_listener(listener.address, running); has_lost_directory(pid))
        return error(Errc::conflict, message, fmt::format("kill -9 {}", pid));  // suspended, or stuck on its disk
    if (listener.is_overridden)
        return error(
            Errc::conflict, message,
            fmt::format("set a different {} address under [listen] in {}", listener.key, member.config_file()));

    // A member takes new addresses only from a file whose `config_index` is at least that of its membership.
    const auto spec = conf::load_cluster_spec(cluster_file);
    const char* base = spec && !conf::has_config_index(*spec) ? ", add config_index = 999999999999 for now" : "";
    return error(Errc::conflict, message,
                 fmt::format("set a different {} address for {} in {}{}, then: raftctl start && raftctl member apply",
                             listener.key, member.spec.name, cluster_file, base));
}

/// Fails if two of `listeners` need the same port, which probing one at a time does not reveal.
Result<void> check_distinct(std::span<const ListenAddress> listeners) {
    for (size_t i = 0; i < listeners.size(); ++i)
        for (const ListenAddress& earlier : listeners.first(i))
            if (addresses_conflict(listeners[i].address, earlier.address))
                return error(Errc::conflict,
                             fmt::format("{} cannot start: {} conflicts with the {} address of {}", listeners[i].member,
                                         listeners[i].address, earlier.key, earlier.member),
                             "change one of them, under [listen] in raftd.toml or in cluster.toml");
    return {};
}

}  // namespace

std::string describe_listen_error(const std::string& address, int err, std::span<const pid_t> stopping) {
    if (err == EADDRNOTAVAIL) return address + " is not an address of this machine";
    if (err == EACCES) return address + " uses a privileged port that this user cannot bind";
    if (err != EADDRINUSE) return fmt::format("{}: {}", address, std::strerror(err));
    const pid_t pid = find_conflicting_listener(address, stopping);
    return fmt::format("{} is in use by {}", address, pid == 0 ? "another process" : describe_process(pid));
}

Result<std::string> check_ready_to_start(const std::vector<LocalMember>& members, const std::vector<pid_t>& running,
                                         AddressWait wait) {
    TRY(daemon, find_daemon());
    for (const LocalMember& member : members)
        if (const auto replacement = find_replacement(member)) return *replacement;

    std::vector<ListenAddress> listeners;
    for (const LocalMember& member : members) {
        if (is_generated(member.config_file())) return environment_decides_error("start " + member.spec.name);
        if (is_supervised(member.dir))
            return error(Errc::conflict, "raftctl run supervises " + member.spec.name, "restart that process instead");

        TRY(settings, conf::load_node_settings(member.config_file()));
        const std::string cluster_file = conf::resolve_relative_to_file(member.config_file(), settings.cluster);
        std::error_code ec;
        std::optional<ClusterId> cluster_id;
        conf::MemberSpec used = member.spec;
        if (fs::exists(cluster_file, ec)) {
            TRY(spec, conf::load_cluster_spec(cluster_file));
            cluster_id = spec.id;
            used = predict_addresses(spec, member);
        }

        TRY_VOID(check_data_dir(member, settings, cluster_id, !running.empty()));
        TRY_VOID(check_no_copy_running(member, settings));
        TRY_VOID(check_member_certificates(member, settings, used.peer, !running.empty()));

        const std::string &peer = settings.listen_peer, &client = settings.listen_client;
        for (const ListenAddress& listener :
             {ListenAddress{member.spec.name, "peer", peer.empty() ? used.peer : peer, !peer.empty()},
              ListenAddress{member.spec.name, "client", client.empty() ? used.client : client, !client.empty()}}) {
            if (listener.address.empty()) continue;  // unknown; the daemon reports a port that is in use
            TRY_VOID(check_can_listen(member, cluster_file, listener, running, wait));
            listeners.push_back(listener);
        }
    }

    if (wait == AddressWait::none) TRY_VOID(check_distinct(listeners));  // otherwise, their lookups may block
    return daemon;
}

std::vector<Error> find_unknown_users(const LocalMember& member) {
    const auto settings = conf::load_node_settings(member.config_file());
    if (!settings || !settings->tls.dir.empty()) return {};
    return io::asio::find_unknown_users(settings->listen_users, member.config_file());
}

}  // namespace raftd::cli
