#include "cli/cluster/before_start.h"

#include <cerrno>
#include <cstring>
#include <filesystem>

#include "cli/files/ports.h"
#include "conf/load.h"
#include "io/asio/resolver.h"
#include "io/asio/tls.h"
#include "snapshot/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

std::optional<snapshot::Identity> identity_in(const std::string& data_dir) {
    const auto text = conf::read_text(data_dir + "/identity.toml");
    const auto identity = text ? snapshot::parse_identity(*text) : text.error();
    return identity ? std::optional(*identity) : std::nullopt;
}

/// As the daemon does it. Dates count only for one that `runs`: a wrong clock after a power cut must not keep
/// a member from starting, but one that works with its old certificate needn't be stopped for an expired one.
Result<void> check_certificates(const LocalMember& member, const std::string& folder, bool runs) {
    if (folder.empty()) return {};
    TRY(keys, io::asio::TlsKeys::load(io::asio::tls_files_of_member(folder)));
    TRY_VOID(keys->check_trusted(runs));
    const auto identity = identity_in(member.data_dir);
    if (!identity) return {};  // the daemon says what is wrong with its directory
    return snapshot::check_certificate(*identity, keys->self(), folder);
}

std::string program_of(pid_t process) {
    const auto name = conf::read_text("/proc/" + std::to_string(process) + "/comm");
    return name ? name->substr(0, name->find('\n')) : "process";
}

/// "n2 of prod (/srv/prod)", or the name of another program.
std::string name_of(pid_t process) {
    const std::string config = config_of(process);
    const auto settings = conf::load_node_settings(config);
    if (!settings) {
        return program_of(process) + " (pid " + std::to_string(process) + ")";
    }
    const std::string file = conf::resolve_beside(config, settings->cluster);
    const auto spec = conf::load_cluster_spec(file);
    return settings->name + (spec ? " of " + spec->name : std::string()) + " (" +
           fs::path(file).parent_path().string() + ")";
}

/// What the daemon would refuse: a typing mistake in a file must not stop a member that runs. A directory
/// that isn't there keeps only a restart from its work: who starts a cluster wants the others, at least.
Result<void> check_directory(const LocalMember& member, const conf::NodeSettings& settings,
                             std::optional<ClusterId> cluster, bool runs) {
    const auto text = conf::read_text(settings.data_dir + "/identity.toml");
    if (!text && !runs) return {};
    if (!text)
        return wrap_error(
            text.error(), text.error().code, member.config_file() + ": data_dir: " + text.error().what,
            "correct data_dir there; if the data is lost: raftctl member replace " + member.spec.name);
    const auto identity = snapshot::parse_identity(*text);
    if (!identity) return {};  // the daemon says what is wrong with it
    for (const std::string& name : {settings.name, member.spec.name})
        if (auto own = snapshot::check_owner(*identity, settings.data_dir, cluster, name); !own)
            return wrap_error(own.error(), Errc::bad_input, own.error().what, own.error().hint);
    return {};
}

/// Two of them would write two histories under one id. The other one may listen elsewhere.
Result<void> check_original(const LocalMember& member, const conf::NodeSettings& settings) {
    const auto me = identity_in(settings.data_dir);
    if (!me) return {};
    for (const pid_t process : all_processes()) {
        const std::string config = config_of(process);
        if (config.empty() || config == member.config_file() || program_of(process) != "raftd") continue;
        const auto other = conf::load_node_settings(config);
        std::error_code fault;
        if (!other || fs::equivalent(other->data_dir, settings.data_dir, fault)) continue;
        const auto its = identity_in(other->data_dir);
        if (its && its->cluster_id == me->cluster_id && its->name == me->name &&
            its->incarnation == me->incarnation)
            return error(
                Errc::conflict,
                settings.data_dir + " is a copy: " + me->name + " of " + me->cluster_name +
                    " runs already, from " + other->data_dir,
                "a second cluster with its records: raftctl snapshot save FILE, then raftctl snapshot "
                "restore FILE DIR; to move a member, stop it before its folder is copied");
    }
    return {};
}

struct Listens {
    std::string key, address;  // peer or client
    bool own;                  // set in raftd.toml, not in cluster.toml
};

Result<void> check_address(const LocalMember& member, const std::string& cluster_file, const Listens& on,
                           const std::vector<pid_t>& running, AddressWait wait) {
    const Duration timeout = wait == AddressWait::none ? io::asio::kBlockingLookupWait : seconds(1);
    if (const std::string why = lookup_error(on.address, timeout); !why.empty()) {
        if (wait != AddressWait::none) return {};
        return error(Errc::conflict,
                     member.spec.name + " can't start: cannot resolve " + on.address + ": " + why,
                     "check the name, the name server and /etc/hosts");
    }
    const int fault = listen_fault(on.address);
    if (fault == EADDRNOTAVAIL && wait == AddressWait::unresolved_or_not_local) return {};
    if (fault == 0 || (fault == EADDRINUSE && listener_among(running, on.address) != 0)) return {};
    const std::string why = describe_listen_error(on.address, fault);
    return error(Errc::conflict, member.spec.name + " can't start: " + why,
                 on.own ? "set another " + on.key + " under [listen] in " + member.config_file()
                        : "set another " + on.key + " for " + member.spec.name + " in " + cluster_file +
                              ", then: raftctl start && raftctl member apply");
}

}  // namespace

std::string describe_listen_error(const std::string& address, int fault) {
    if (fault == EADDRNOTAVAIL) return address + " is no address of this machine";
    if (fault == EACCES) return address + " is a privileged port, on which this user may not listen";
    if (fault != EADDRINUSE) return address + ": " + std::strerror(fault);
    const pid_t process = listener_among(all_processes(), address);
    return address + " is in use by " + (process == 0 ? "another process" : name_of(process));
}

Result<std::string> ready_to_start(const std::vector<LocalMember>& members, const std::vector<pid_t>& running,
                                   AddressWait wait) {
    TRY(daemon, find_daemon());
    for (const LocalMember& member : members) {
        TRY(settings, conf::load_node_settings(member.config_file()));
        const std::string cluster_file = conf::resolve_beside(member.config_file(), settings.cluster);
        std::error_code fault;
        std::optional<ClusterId> cluster;
        if (fs::exists(cluster_file, fault)) {
            TRY(spec, conf::load_cluster_spec(cluster_file));
            cluster = spec.id;
        }
        TRY_VOID(check_directory(member, settings, cluster, !running.empty()));
        TRY_VOID(check_original(member, settings));
        TRY_VOID(check_certificates(member, settings.tls.folder, !running.empty()));
        const std::string &peer = settings.listen_peer, &client = settings.listen_client;
        for (const Listens& on :
             {Listens{"peer", peer.empty() ? member.spec.peer : peer, !peer.empty()},
              Listens{"client", client.empty() ? member.spec.client : client, !client.empty()}})
            TRY_VOID(check_address(member, cluster_file, on, running, wait));
    }
    return daemon;
}

}  // namespace raftd::cli
