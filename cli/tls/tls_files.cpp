#include "cli/tls/tls_files.h"

#include "snapshot/datadir/identity.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <sstream>

#include "base/features.h"
#include "base/format.h"
#include "base/host_name.h"
#include "base/layout.h"
#include "cli/framework/command.h"
#include "cli/tls/permission_flags.h"
#include "conf/edit.h"
#include "conf/gateway.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"
#include "daemon/bootstrap/member_keys.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr const char* kUserTlsDirSuffix = "-tls";  // suffix of a directory with a user's certificate
constexpr const char *kTlsDir = "tls", *kCaDir = "authority";
constexpr const char *kMembersCaStem = "members-ca", *kClientsCaStem = "clients-ca", *kMemberStem = "member",
                     *kClientStem = "client", *kGatewayStem = "gate";
constexpr const char* kGatewayCopiesDir = "gateways";
constexpr const char* kIssuedKeysFile = "issued-keys";  // has the line `KEY_ID NAME` for each key of a client
// This starts a stamp, which is a line of kIssuedKeysFile. Version 0.4.0 reads such a line as an unknown client.
constexpr std::string_view kStampPrefix = "0000000000000000 original=";
constexpr const char* kAdminName = "admin";  // the client name in raftctl's own certificate

std::string read_text_or_empty(const fs::path& file) {
    auto text = conf::read_text_file(file.string());
    return text ? std::move(*text) : std::string();
}

/// Returns true if the PEM text `bundle` has `certificate`, however either of them breaks its lines.
bool has_certificate(std::string bundle, std::string certificate) {
    for (std::string* text : {&bundle, &certificate})
        std::erase_if(*text, [](char c) { return c == '\r' || c == '\n' || c == ' ' || c == '\t'; });
    return bundle.find(certificate) != std::string::npos;
}

KeyPair read_key_pair(const fs::path& dir, const std::string& name) {
    return {read_text_or_empty(dir / (name + ".pem")), read_text_or_empty(dir / (name + ".key"))};
}

/// Writes the key before the certificate. A certificate without a key therefore means that the key is kept
/// elsewhere, and a key without a certificate means a crash. A crash while replacing a pair can leave files
/// that do not match, which ensure_certificate() repairs.
Result<void> write_key_pair(DirectoryBuilder& builder, const fs::path& dir, const std::string& name,
                            const KeyPair& pair, WrittenPaths& written) {
    TRY_VOID(builder.write_file(dir, name + ".key", pair.key));
    TRY_VOID(builder.write_file(dir, name + ".pem", pair.certificate));
    written.push_back((dir / (name + ".key")).string());
    written.push_back((dir / (name + ".pem")).string());
    return {};
}

/// The tls/authority directory. `path` is for messages. Files are accessed through `pinned_path`, because
/// every machine would trust the signatures of a substituted CA.
struct CaDirectory {
    fs::path path, pinned_path;
};

Result<KeyPair> load_ca(const CaDirectory& ca_dir, const std::string& name) {
    const KeyPair pair = read_key_pair(ca_dir.pinned_path, name);
    const std::string file = (ca_dir.path / name).string();

    for (const auto& [text, suffix] : {std::pair{&pair.certificate, ".pem"}, std::pair{&pair.key, ".key"}})
        if (::access((ca_dir.pinned_path / (name + suffix)).c_str(), R_OK) != 0 && errno == EACCES)
            return error(Errc::denied,
                         fmt::format("cannot sign certificates: {}{} is not readable by this user", file, suffix),
                         "run the command as the owner of " + ca_dir.path.string());
        else if (const auto read = conf::read_text_file(ca_dir.pinned_path / (name + suffix));
                 !read && read.error().code == Errc::bad_input)
            return error(Errc::bad_input,
                         fmt::format("cannot sign certificates with {}{}: {}", file, suffix, read.error().message),
                         read.error().hint);
        else if (text->empty())
            return error(
                Errc::not_found, fmt::format("cannot sign certificates: {}{} is missing or unreadable", file, suffix),
                fmt::format("restore the file; if it is lost: rm -f {}.* && raftctl tls init", shell_quote(file)));

    TRY(info, parse_certificate_info(pair.certificate));
    if (!info.has_started)
        return error(Errc::failed, fmt::format("cannot sign certificates: {}.pem is not valid yet", file),
                     "this machine's clock is behind: correct it and try again");
    if (info.remaining_s <= 0)
        return error(Errc::failed, fmt::format("cannot sign certificates: {}.pem has expired", file),
                     fmt::format("to create a new CA: rm {}.* && raftctl tls init", shell_quote(file)));
    return pair;
}

/// Creates the CA unless its certificate exists. A CA whose key is kept elsewhere is thus never replaced.
Result<void> create_ca_if_missing(DirectoryBuilder& builder, const CaDirectory& ca_dir, const std::string& name,
                                  const std::string& subject, WrittenPaths& written) {
    std::error_code ec;
    if (fs::exists(ca_dir.pinned_path / (name + ".pem"), ec)) return {};

    TRY(ca, create_ca(subject));
    WrittenPaths pinned_paths;
    TRY_VOID(write_key_pair(builder, ca_dir.pinned_path, name, ca, pinned_paths));
    for (const fs::path file : pinned_paths) written.push_back((ca_dir.path / file.filename()).string());
    return {};
}

/// Writes a copy of the CA certificate unless the file already contains it. The file may also contain other
/// CAs that an operator added during a rotation.
Result<void> write_ca_copy(DirectoryBuilder& builder, const fs::path& dir, const std::string& name, const KeyPair& ca,
                           WrittenPaths& written) {
    const std::string file = name + ".pem";
    const Result<std::string> bundle = conf::read_text_file((dir / file).string());
    if (!bundle && bundle.error().code == Errc::bad_input) return bundle.error();
    if (bundle && has_certificate(*bundle, ca.certificate)) return {};

    TRY_VOID(builder.write_file(dir, file, ca.certificate));
    written.push_back((dir / file).string());
    return {};
}

/// Returns the text of the member's raftd.toml with TLS enabled, or std::nullopt if the file is missing or
/// already enables TLS. Also resets `listen.exposure`, which would otherwise allow unauthenticated access
/// again as soon as the certificates were removed.
Result<std::optional<std::string>> settings_with_tls(const fs::path& member_dir) {
    const std::string file = (member_dir / layout::kSettingsFile).string();
    std::error_code ec;
    if (!fs::exists(file, ec)) return std::optional<std::string>();
    TRY(settings, conf::load_node_settings(file));
    if (!settings.tls.dir.empty()) return std::optional<std::string>();

    TRY(text, conf::read_text_file(file));
    TRY(edited, conf::edit_node_toml(text, {"tls", "dir", kTlsDir}));

    const std::string default_exposure = conf::NodeSettings().listen_exposure;
    if (settings.listen_exposure == default_exposure) return std::optional(std::move(edited));
    TRY(reset, conf::edit_node_toml(edited, {"listen", "exposure", default_exposure}));
    return std::optional(std::move(reset));
}

std::vector<std::pair<conf::MemberSpec, fs::path>> local_member_dirs(const fs::path& cluster_dir,
                                                                     const conf::ClusterSpec& spec) {
    std::vector<std::pair<conf::MemberSpec, fs::path>> members;
    std::error_code ec;
    for (const conf::MemberSpec& member : spec.members) {
        if (member.id == NodeId{} || member.data.empty()) continue;
        const fs::path dir = cluster_dir / member.data;
        if (fs::is_directory(dir, ec) && can_redirect_to(cluster_dir, dir))
            members.emplace_back(member, dir.lexically_normal());
    }
    return members;
}

/// A local member whose certificate is from another CA.
struct ExternalMember {
    fs::path dir;
    conf::NodeSettings settings;
    std::string peer;
};

std::vector<ExternalMember> external_members(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    std::vector<ExternalMember> members;
    for (const auto& [member, dir] : local_member_dirs(cluster_dir, spec))
        if (const auto settings = conf::load_node_settings((dir / layout::kSettingsFile).string());
            settings && io::asio::has_external_certificate(settings->tls.dir))
            members.push_back({dir, *settings, member.peer});
    return members;
}

Result<std::shared_ptr<const io::asio::TlsKeys>> load_external_keys(const ExternalMember& member) {
    TRY(keys, daemon::load_member_keys(member.settings, false));
    if (const auto address = conf::parse_host_port(member.peer))
        TRY_VOID(check_own_host(keys->principal(), address->host, member.settings.tls.dir));
    return keys;
}

/// Describes tls.crt in `dir`. `keys` is the result of loading that directory.
CertificateFile describe_external(const std::string& dir,
                                  const Result<std::shared_ptr<const io::asio::TlsKeys>>& keys) {
    const io::asio::TlsFiles files = io::asio::client_tls_files(dir);
    const auto text = conf::read_text_file(files.certificate);
    struct stat key {};
    CertificateFile result{files.certificate, text ? parse_certificate_info(*text) : text.error(),
                           ::stat(files.key.c_str(), &key) == 0 && (key.st_mode & S_IRWXO) != 0,
                           keys ? "" : keys.error().message};

    if (!keys || !result.info) return result;
    if (!result.info->has_started) result.problem = "the certificate is not valid yet, or the clock is wrong";

    const io::asio::Validity& chain = (*keys)->validity();
    // The certificate is usable only as long as its whole chain is, so report the chain's dates.
    result.info->uri.clear();  // a URI means nothing in such a certificate
    result.info->remaining_s -= result.info->expires_at_s - chain.expiry_s;
    result.info->expires_at_s = chain.expiry_s;
    result.info->warning_period_s = chain.expiry_s - chain.warning_s;
    return result;
}

/// Returns the inode number and the times of `file`. A value that is unavailable is zero.
struct statx stat_origin(const fs::path& file) {
    struct statx info {};
    if (::statx(AT_FDCWD, file.c_str(), 0, STATX_INO | STATX_BTIME | STATX_MTIME, &info) != 0) return {};
    if ((info.stx_mask & STATX_BTIME) == 0) info.stx_btime = {};
    return info;
}

/// Returns true if `file` was created after its last modification, as happens with tar, `cp -a` and `rsync -a`.
bool is_restored_file(const fs::path& file) {
    const struct statx info = stat_origin(file);
    return std::pair(info.stx_btime.tv_sec, info.stx_btime.tv_nsec) >
           std::pair(info.stx_mtime.tv_sec, info.stx_mtime.tv_nsec);
}

fs::path clients_ca_file(const fs::path& ca_dir) { return ca_dir / (std::string(kClientsCaStem) + ".pem"); }

/// Returns the line that identifies the file of the client CA in `ca_dir`. Copying the file changes the result, but
/// renaming it or changing its owner does not.
std::string format_stamp(const fs::path& ca_dir) {
    const struct statx info = stat_origin(clients_ca_file(ca_dir));
    return fmt::format("{}{}-{}.{}-{}.{}", kStampPrefix, info.stx_ino, info.stx_btime.tv_sec, info.stx_btime.tv_nsec,
                       info.stx_mtime.tv_sec, info.stx_mtime.tv_nsec);
}

/// The lines of kIssuedKeysFile without the stamps, and whether they have every key that the client CA has certified.
struct KeyList {
    std::string text;
    bool is_complete = false;
};

/// A copy of tls/authority lacks the keys that were issued later, so only the original list is complete.
Result<KeyList> load_key_list(const fs::path& cluster_dir, const fs::path& ca_dir) {
    const fs::path file = ca_dir / kIssuedKeysFile;
    std::error_code ec;
    const bool is_missing = !fs::exists(file, ec) && !ec;
    TRY(content, is_missing ? Result<std::string>(std::string()) : conf::read_text_file(file.string()));

    KeyList list;
    std::vector<std::string> stamps;
    std::istringstream lines(content);
    for (std::string line; std::getline(lines, line);) {
        if (line.starts_with(kStampPrefix))
            stamps.push_back(line);
        else
            list.text += line + "\n";
    }

    // A restore over the original may replace only the list, which leaves the stamp valid.
    if (is_restored_file(file)) return list;
    if (!stamps.empty()) {
        list.is_complete = stamps.back() == format_stamp(ca_dir);
        return list;
    }

    // Version 0.4.0 wrote no stamp.
    const auto own = parse_certificate_info(read_key_pair(cluster_dir / kTlsDir, kClientStem).certificate);
    const bool lacks_own_key = own && list.text.find(to_hex(own->key_id)) == std::string::npos;
    list.is_complete = !lacks_own_key && !is_restored_file(clients_ca_file(ca_dir));
    return list;
}

/// An incomplete list gets a stamp that matches no file, because writing the list destroys the other evidence.
Result<void> store_key_list(DirectoryBuilder& builder, const fs::path& ca_dir, const KeyList& list) {
    const std::string stamp = list.is_complete ? format_stamp(ca_dir) : std::string(kStampPrefix) + "elsewhere";
    return builder.write_file(ca_dir, kIssuedKeysFile, stamp + "\n" + list.text);
}

/// Records the key in a client's `certificate`, so that the key can be revoked after the certificate is lost.
Result<void> record_issued_key(DirectoryBuilder& builder, const ClusterCas& cas, const std::string& name,
                               const std::string& certificate) {
    TRY(info, parse_certificate_info(certificate));
    TRY(ca_dir, builder.create_pinned_dir(cas.cluster_dir / kTlsDir, kCaDir));
    TRY(list, load_key_list(cas.cluster_dir, ca_dir));

    const std::string line = to_hex(info.key_id) + " " + name + "\n";
    if (list.text.find(line) == std::string::npos) list.text += line;
    return store_key_list(builder, ca_dir, list);
}

}  // namespace

uint64_t read_gateway_key_id(const fs::path& dir) {
    const auto info = parse_certificate_info(read_text_or_empty(dir / (std::string(kGatewayStem) + ".pem")));
    return info ? info->key_id : 0;
}

fs::path gateway_copy_dir(const fs::path& cluster_dir, const std::string& member) {
    return cluster_dir / kTlsDir / kGatewayCopiesDir / member;
}

std::optional<CertificateHolder> load_gateway_holder(const fs::path& dir) {
    const auto info = parse_certificate_info(read_text_or_empty(dir / (std::string(kGatewayStem) + ".pem")));
    const auto principal = info ? parse_principal(info->uri) : std::nullopt;
    if (!principal) return std::nullopt;
    return CertificateHolder{dir, *principal, principal->name, info->hosts};
}

CertificateHolder gateway_holder(const fs::path& cluster_dir, const fs::path& dir, const conf::ClusterSpec& spec,
                                 const conf::MemberSpec& member) {
    // A new certificate keeps the permissions and hosts of the previous one. If the gateway is on another machine, only
    // the saved copy has them.
    std::optional<CertificateHolder> previous = load_gateway_holder(dir);
    if (!previous) previous = load_gateway_holder(gateway_copy_dir(cluster_dir, member.name));
    CertificateHolder gateway{dir,
                              {spec.id, NodeId{}, kDefaultGatewayPermissions, member.name},
                              member.name,
                              {"localhost", "127.0.0.1", "::1"}};
    if (previous) gateway = {dir, previous->principal, previous->name, previous->hosts};
    gateway.principal.cluster = spec.id;  // a restored cluster has a new ID

    // Add the host at which clients reach the gateway. If `http` names none, a first certificate uses the host of the
    // member's client address.
    auto address = conf::parse_host_port(member.http);
    if (!previous && (!address || conf::is_wildcard_host(address->host)))
        address = conf::parse_host_port(member.client);
    const bool is_needed =
        address && !conf::is_wildcard_host(address->host) && !(previous && conf::is_loopback(member.http));
    if (is_needed && std::ranges::count(gateway.hosts, canonical_host(address->host), canonical_host) == 0)
        gateway.hosts.insert(previous ? gateway.hosts.end() : gateway.hosts.begin(), canonical_host(address->host));

    add_advertised_hosts(cluster_dir, member, gateway.hosts);
    return gateway;
}

void add_advertised_hosts(const fs::path& cluster_dir, const conf::MemberSpec& member,
                          std::vector<std::string>& hosts) {
    const auto add = [&](const std::string& host) {
        if (std::ranges::count(hosts, canonical_host(host), canonical_host) == 0) hosts.push_back(canonical_host(host));
    };
    if (conf::has_kafka_listener(member)) add(conf::reachable_host(member.kafka, {}, &member));

    if (member.data.empty()) return;
    if (const auto settings = conf::load_member_gateway((cluster_dir / member.data).string(), member))
        for (const conf::KafkaListenerSettings& listener : settings->kafka) add(listener.advertised.host);
}

Result<void> save_gateway_certificate(DirectoryBuilder& builder, const fs::path& cluster_dir,
                                      const CertificateHolder& gateway) {
    const fs::path directory = gateway_copy_dir(cluster_dir, gateway.name);
    TRY_VOID(builder.create_dir(directory.parent_path()));
    TRY_VOID(builder.create_dir(directory));
    return builder.write_file(directory, std::string(kGatewayStem) + ".pem",
                              read_key_pair(gateway.dir, kGatewayStem).certificate);
}

CaLocation locate_ca(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    std::error_code ec;
    if (io::asio::has_external_certificate(cluster_dir / kTlsDir) || !external_members(cluster_dir, spec).empty())
        return CaLocation::external;
    if (fs::exists(cluster_dir / kTlsDir / kCaDir, ec)) return CaLocation::local;

    // These certificates are created after the CAs, so finding one rules out an interrupted local setup.
    bool has_certificates = fs::exists(cluster_dir / kTlsDir / (std::string(kClientStem) + ".pem"), ec);
    for (const fs::path& dir : member_tls_dirs(cluster_dir, spec))
        has_certificates |= fs::exists(dir / (std::string(kMemberStem) + ".pem"), ec);
    return has_certificates ? CaLocation::remote : CaLocation::none;
}

Error remote_ca_error(const fs::path& cluster_dir, const std::string& hint) {
    return error(Errc::conflict,
                 fmt::format("this cluster's certificates are signed on another machine: {} has no "
                             "certificate authority; nothing was changed",
                             (cluster_dir / kTlsDir).string()),
                 hint);
}

Error external_ca_error() {
    return error(Errc::conflict, "this cluster's certificates are from another CA; nothing was changed",
                 "request certificates from that CA, and list their names under [tls] in raftd.toml");
}

Result<ClusterCas> load_cas(const fs::path& cluster_dir, const std::string& cluster_name) {
    TRY(pinned, PinnedDirectory::open(cluster_dir / kTlsDir, kCaDir, false));
    const CaDirectory ca_dir{cluster_dir / kTlsDir / kCaDir, pinned.path()};
    TRY(members, load_ca(ca_dir, kMembersCaStem));
    TRY(clients, load_ca(ca_dir, kClientsCaStem));
    return ClusterCas{cluster_name, std::move(members), std::move(clients), cluster_dir};
}

Result<ClusterCas> require_local_cas(const fs::path& cluster_dir, const conf::ClusterSpec& spec,
                                     const std::string& hint) {
    switch (locate_ca(cluster_dir, spec)) {
        case CaLocation::local: return load_cas(cluster_dir, spec.name);
        case CaLocation::remote: return remote_ca_error(cluster_dir, hint);
        case CaLocation::external: return external_ca_error();
        case CaLocation::none: break;
    }
    return error(Errc::not_found, spec.name + " has no certificates", "raftctl tls init");
}

bool can_sign(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    return require_local_cas(cluster_dir, spec, {}).has_value();
}

CertificateHolder admin_holder(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    return {cluster_dir / kTlsDir, {spec.id, {}, Permissions::all(), kAdminName}, kAdminName};
}
CertificateHolder member_holder(const fs::path& member_dir, const conf::ClusterSpec& spec,
                                const conf::MemberSpec& member) {
    CertificateHolder holder{member_dir / kTlsDir, {spec.id, member.id}, member.name};

    // cluster.toml lists a replacement member's ID only after it has caught up, so prefer identity.toml.
    const fs::path data = member_data_dir(member_dir);
    const auto identity = snapshot::parse_identity(read_text_or_empty(data / layout::kIdentityFile));

    // Another user may control identity.toml and must not be able to claim a different member's ID.
    const bool is_id_free = identity && std::ranges::none_of(spec.members, [&](const conf::MemberSpec& other) {
                                return other.id == identity->id && other.name != member.name;
                            });
    if (is_id_free && identity->cluster_id == spec.id && identity->name == member.name)
        holder.principal.member = identity->id;
    return holder;
}

Result<void> check_new_tls_dir(const std::string& dir) {
    std::error_code ec;
    if (fs::exists(dir, ec))
        return error(Errc::conflict, dir + " already exists", "choose another directory with --into DIR");
    return check_writable_dir((fs::absolute(dir).lexically_normal() / "").parent_path().parent_path());
}

Result<void> ensure_certificate(DirectoryBuilder& builder, const ClusterCas& cas, const CertificateHolder& holder,
                                const IssueOptions& issue_options, WrittenPaths& written) {
    const bool is_member = holder.principal.member != NodeId{};
    std::string name = kMemberStem;
    if (!is_member) name = holder.hosts.empty() ? kClientStem : kGatewayStem;

    TRY_VOID(builder.create_dir(holder.dir));
    TRY_VOID(write_ca_copy(builder, holder.dir, kMembersCaStem, cas.members, written));
    // The client CA also signs gateway certificates, so clients need a copy too.
    TRY_VOID(write_ca_copy(builder, holder.dir, kClientsCaStem, cas.clients, written));

    const KeyPair& signer = is_member ? cas.members : cas.clients;
    const KeyPair old = read_key_pair(holder.dir, name);
    const bool is_trusted =
        !issue_options.needs_new_key && verify_certificate(old, signer.certificate, holder.principal).has_value();
    // A gateway's key file also has the secret with which gateways sign producer keys. A file that lacks it is issued
    // again.
    const std::string secret = name == kGatewayStem ? conf::make_signing_secret_line(cas.clients.key) : std::string();
    if (!issue_options.replace && is_trusted && old.key.ends_with(secret)) return {};

    // Renewal keeps the key, so the two files always match, even for a concurrent reader or after a crash. A
    // revoked key therefore stays revoked until its files are deleted.
    TRY(issued, issue_certificate(signer, holder.principal, make_subject(cas.cluster_name, name, holder.name),
                                  issue_options.days, holder.hosts, is_trusted ? old.key : ""));
    issued.key += secret;

    if (name == kClientStem) TRY_VOID(record_issued_key(builder, cas, holder.principal.name, issued.certificate));
    return write_key_pair(builder, holder.dir, name, issued, written);
}

Result<IssuedKeys> find_issued_keys(const fs::path& cluster_dir, const std::string& name) {
    TRY(pinned, PinnedDirectory::open(cluster_dir / kTlsDir, kCaDir, false));
    TRY(list, load_key_list(cluster_dir, pinned.path()));
    IssuedKeys keys{{}, list.is_complete, format_stamp(pinned.path())};

    std::istringstream lines(list.text);
    for (std::string line; std::getline(lines, line);) {
        std::istringstream fields(line);
        uint64_t id = 0;
        std::string holder;
        if (!(fields >> std::hex >> id >> holder))
            return error(Errc::damaged,
                         fmt::format("{} has the invalid line `{}`",
                                     (cluster_dir / kTlsDir / kCaDir / kIssuedKeysFile).string(), line),
                         "correct the line, or pass the certificate's file instead of its name");
        if (holder == name) keys.ids.push_back(id);
    }
    return keys;
}

Result<void> ensure_gateway_certificate(DirectoryBuilder& builder, const ClusterCas& cas, const fs::path& dir,
                                        const conf::ClusterSpec& spec, const conf::MemberSpec& member,
                                        IssueOptions issue_options, WrittenPaths& written) {
    const std::optional<CertificateHolder> existing = load_gateway_holder(dir);
    if (!conf::has_gateway(member) && !existing) return {};
    const CertificateHolder gateway = gateway_holder(cas.cluster_dir, dir, spec, member);
    issue_options.replace |= existing && existing->hosts != gateway.hosts;
    return ensure_certificate(builder, cas, gateway, issue_options, written);
}

/// Fails if `cas` belonged to a cluster that a recovery has replaced, because a lost machine may have their keys.
static Result<void> reject_ca_of_replaced_cluster(const ClusterCas& cas, const fs::path& member_dir) {
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(member_dir / kTlsDir / layout::kReplacedTlsDir, ec)) {
        const std::string old_ca = read_text_or_empty(io::asio::member_tls_files(entry.path()).members_ca);
        if (!has_certificate(old_ca, cas.members.certificate)) continue;

        const std::string dir = (cas.cluster_dir / kTlsDir / kCaDir).string();
        return error(Errc::conflict,
                     dir + " is the CA of the cluster that this one has replaced, and a lost machine may have its keys",
                     shell_join({"rm", "-r", dir}) + " && raftctl tls init");
    }
    return {};
}

Result<TlsSetup> set_up_cluster_tls(DirectoryBuilder& builder, const fs::path& cluster_dir,
                                    const conf::ClusterSpec& spec, const IssueOptions& issue_options) {
    // Prepare the settings first, so that an invalid raftd.toml fails before any file is written.
    TlsSetup setup;
    const auto members = local_member_dirs(cluster_dir, spec);
    for (const auto& [member, member_dir] : members) {
        TRY(text, settings_with_tls(member_dir));
        if (text) setup.settings.emplace_back(member_dir, std::move(*text));
    }

    const fs::path tls = cluster_dir / kTlsDir;
    TRY_VOID(builder.create_dir(tls));
    TRY(pinned, builder.create_pinned_dir(tls, kCaDir));
    const CaDirectory ca_dir{tls / kCaDir, pinned};
    for (const auto& [name, role] : {std::pair{kMembersCaStem, "members"}, std::pair{kClientsCaStem, "clients"}})
        TRY_VOID(create_ca_if_missing(builder, ca_dir, name, make_subject(spec.name, role, kCaDir), setup.written));

    // A new client CA has certified no key, so the list is complete again, even in a copy of tls/authority.
    if (std::ranges::count(setup.written, clients_ca_file(ca_dir.path).string()) != 0) {
        TRY(list, load_key_list(cluster_dir, pinned));
        TRY_VOID(store_key_list(builder, pinned, {.text = list.text, .is_complete = true}));
    }

    TRY(cas, load_cas(cluster_dir, spec.name));
    for (const auto& [member, member_dir] : members) TRY_VOID(reject_ca_of_replaced_cluster(cas, member_dir));

    // If members already use TLS, the steps below irreversibly overwrite their copies of the old CA. A new CA
    // must therefore survive a later failure.
    const bool has_member_with_tls = setup.settings.size() < members.size();
    if (has_member_with_tls) builder.commit();
    TRY_VOID(ensure_certificate(builder, cas, admin_holder(cluster_dir, spec), issue_options, setup.written));

    for (const auto& [member, member_dir] : members) {
        const std::string trusted = read_text_or_empty(member_dir / kTlsDir / (std::string(kMembersCaStem) + ".pem"));
        setup.has_new_ca |= !trusted.empty() && !has_certificate(trusted, cas.members.certificate);
        TRY_VOID(
            ensure_certificate(builder, cas, member_holder(member_dir, spec, member), issue_options, setup.written));
        TRY_VOID(
            ensure_gateway_certificate(builder, cas, member_dir / kTlsDir, spec, member, issue_options, setup.written));
    }
    return setup;
}

Result<void> write_tls_settings(DirectoryBuilder& builder, const TlsSetup& setup) {
    for (const auto& [member_dir, text] : setup.settings)
        TRY_VOID(builder.write_file(member_dir, layout::kSettingsFile, text));
    return {};
}

Result<void> set_up_member_tls(DirectoryBuilder& builder, const ClusterCas& cas, const fs::path& member_dir,
                               const conf::ClusterSpec& spec, const conf::MemberSpec& member) {
    TlsSetup setup;
    TRY(text, settings_with_tls(member_dir));
    if (text) setup.settings.emplace_back(member_dir, std::move(*text));

    // The directory may have belonged to a predecessor, whose gateway's key is revoked with its removal. The member's
    // own certificate is written last, so that a repeated command can tell whether that key has been replaced.
    const CertificateHolder holder = member_holder(member_dir, spec, member);
    const KeyPair existing = read_key_pair(holder.dir, kMemberStem);
    const IssueOptions for_gateway{.needs_new_key =
                                       !verify_certificate(existing, cas.members.certificate, holder.principal)};
    TRY_VOID(ensure_gateway_certificate(builder, cas, holder.dir, spec, member, for_gateway, setup.written));
    TRY_VOID(ensure_certificate(builder, cas, holder, {}, setup.written));
    return write_tls_settings(builder, setup);
}

Result<void> set_up_external_tls(DirectoryBuilder& builder, const fs::path& cluster_dir, const fs::path& member_dir,
                                 const conf::ClusterSpec& spec, const conf::MemberSpec& member) {
    const std::string file = (member_dir / layout::kSettingsFile).string();
    TRY(current, conf::load_node_settings(file));
    if (!current.tls.dir.empty()) return {};

    conf::TlsSettings tls{kTlsDir, {}, {}, {}};
    if (const auto others = external_members(cluster_dir, spec); !others.empty()) {
        tls = others.front().settings.tls;
        const fs::path relative = fs::path(tls.dir).lexically_relative(fs::absolute(others.front().dir));
        if (!relative.empty() && *relative.begin() != "..") tls.dir = relative.string();
    } else {
        std::vector<conf::MemberSpec> members = spec.members;
        members.push_back(member);
        for (const conf::MemberSpec& listed : members)
            if (const auto address = conf::parse_host_port(listed.peer))
                tls.members += (tls.members.empty() ? "" : ",") + address->host;
    }

    TRY(text, conf::read_text_file(file));
    // Each edit must leave a valid file, and the lists require `dir`.
    for (const conf::StringSetting& setting : {conf::StringSetting{"tls", "dir", tls.dir},
                                               {"tls", "clients", tls.clients},
                                               {"tls", "gateways", tls.gateways},
                                               {"tls", "members", tls.members}}) {
        TRY(edited, conf::edit_node_toml(text, setting));
        text = std::move(edited);
    }
    return builder.write_file(member_dir, layout::kSettingsFile, text);
}

std::vector<fs::path> member_tls_dirs(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    std::vector<fs::path> dirs;
    for (const auto& [member, member_dir] : local_member_dirs(cluster_dir, spec)) dirs.push_back(member_dir / kTlsDir);
    return dirs;
}

std::vector<fs::path> all_tls_dirs(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    std::vector<fs::path> dirs{cluster_dir / kTlsDir / kCaDir, cluster_dir / kTlsDir}, users;
    // A directory named NAME-tls counts only if its certificate belongs to this cluster.
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(cluster_dir, ec)) {
        if (!entry.path().filename().string().ends_with(kUserTlsDirSuffix)) continue;
        const auto info =
            parse_certificate_info(read_text_or_empty(entry.path() / (std::string(kClientStem) + ".pem")));
        auto principal = info ? parse_principal(info->uri) : std::nullopt;
        if (const auto gateway = load_gateway_holder(entry.path())) principal = gateway->principal;
        if (principal && principal->cluster == spec.id) users.push_back(entry.path());
    }

    std::ranges::sort(users);
    dirs.insert(dirs.end(), users.begin(), users.end());
    for (fs::path& dir : member_tls_dirs(cluster_dir, spec)) dirs.push_back(std::move(dir));
    return dirs;
}

std::vector<CertificateFile> list_certificates(const std::vector<fs::path>& dirs) {
    std::vector<CertificateFile> certificates;
    std::string members_ca, clients_ca;  // empty: they are signed on another machine
    if (!dirs.empty() && dirs.front().filename() == kCaDir) {
        members_ca = read_text_or_empty(dirs.front() / (std::string(kMembersCaStem) + ".pem"));
        clients_ca = read_text_or_empty(dirs.front() / (std::string(kClientsCaStem) + ".pem"));
    }

    auto find_problem = [&](const KeyPair& pair, const CertificateInfo& info) -> std::string {
        if (auto matches = check_key_pair(pair); !matches) return matches.error().message;
        const auto principal = parse_principal(info.uri);
        if (!principal || info.remaining_s <= 0) return {};
        const std::string& ca = principal->member != NodeId{} ? members_ca : clients_ca;
        return ca.empty() || verify_certificate(pair, ca, *principal)
                   ? ""
                   : "not signed by the cluster's current certificate authority";
    };

    auto add_certificate = [&](const fs::path& dir, const std::string& name) {
        const fs::path file = dir / (name + ".pem"), key = dir / (name + ".key");
        std::error_code ec;
        if (!fs::exists(file, ec)) return;
        auto text = conf::read_text_file(file.string());

        struct stat key_stat {};
        // A gateway that runs as its own user reads its key through the group.
        const mode_t forbidden = name == kGatewayStem ? 037 : 077;
        const bool is_exposed = ::stat(key.c_str(), &key_stat) == 0 && (key_stat.st_mode & forbidden) != 0;

        certificates.push_back({file.string(), text ? parse_certificate_info(*text) : text.error(), is_exposed});
        if (const KeyPair pair = read_key_pair(dir, name); certificates.back().info && !pair.key.empty())
            certificates.back().problem = find_problem(pair, *certificates.back().info);
    };

    for (const fs::path& dir : dirs) {
        const bool is_ca_dir = dir.filename() == kCaDir;  // CA files in other directories are copies
        for (const char* name : {is_ca_dir ? kMembersCaStem : kClientStem, is_ca_dir ? kClientsCaStem : kMemberStem})
            add_certificate(dir, name);
        add_certificate(dir, kGatewayStem);
    }
    return certificates;
}

std::vector<CertificateFile> list_cluster_certificates(const fs::path& cluster_dir, const conf::ClusterSpec& spec) {
    std::vector<CertificateFile> certificates = list_certificates(all_tls_dirs(cluster_dir, spec));
    const std::string own_dir = (cluster_dir / kTlsDir).string();
    bool has_own = io::asio::has_external_certificate(own_dir);
    for (const ExternalMember& member : external_members(cluster_dir, spec)) {
        certificates.push_back(describe_external(member.settings.tls.dir, load_external_keys(member)));
        if (std::error_code ec; fs::equivalent(own_dir, member.settings.tls.dir, ec)) has_own = false;
    }

    if (has_own)
        certificates.push_back(
            describe_external(own_dir, io::asio::TlsKeys::load(io::asio::client_tls_files(own_dir))));
    return certificates;
}

void mark_revoked(std::vector<CertificateFile>& certificates, const std::vector<uint64_t>& revoked_keys) {
    for (CertificateFile& certificate : certificates) {
        if (!certificate.info || std::ranges::count(revoked_keys, certificate.info->key_id) == 0) continue;
        certificate.is_revoked = true;
        certificate.problem = "its key is revoked";
    }
}

/// Returns the command, without --into, that issues a certificate like `info` to the user `principal`.
static std::string format_issue_command(const CertificateInfo& info, const Principal& principal) {
    std::string hosts;
    for (const std::string& host : info.hosts) hosts += " --host " + shell_quote(host);
    return fmt::format("raftctl tls {} {}{} {}", hosts.empty() ? "client" : "gateway", shell_quote(principal.name),
                       hosts, format_permission_flags(principal.permissions));
}

std::string renewal_hint(const CertificateFile& certificate, bool can_sign_here) {
    if (certificate.file.ends_with(".crt"))
        return fmt::format("get a new certificate{} from its CA and replace the files",
                           certificate.is_revoked ? " with a new key" : "");

    const fs::path dir = fs::path(certificate.file).parent_path();
    const auto principal = certificate.info ? parse_principal(certificate.info->uri) : std::nullopt;
    if (principal && dir.filename().string().ends_with(kUserTlsDirSuffix)) {
        const std::string command = format_issue_command(*certificate.info, *principal);
        if (can_sign_here) return fmt::format("rm -r {0} && {1} --into {0}", shell_quote(dir.string()), command);
        return fmt::format(
            "on a machine with the CA's keys, run {} --into DIR, then move the files from DIR to {} here", command,
            shell_quote(dir.string()));
    }

    // A renewal keeps the key, so a revoked certificate must be deleted.
    if (dir.filename() != kCaDir && !certificate.is_revoked) return "raftctl tls renew";
    if (dir.filename() != kCaDir && !can_sign_here)
        return "get a certificate with a new key from a machine with the CA's keys, and replace the files";
    return fmt::format("rm {}.* && raftctl tls init",
                       shell_quote(certificate.file.substr(0, certificate.file.rfind('.'))));
}

Result<void> remove_certificates(const fs::path& dir) {
    const auto pinned = PinnedDirectory::open(dir.parent_path(), dir.filename().c_str(), false);
    if (!pinned) return {};

    for (const char* name : {kMembersCaStem, kClientsCaStem, kClientStem, kMemberStem, kGatewayStem})
        for (const char* suffix : {".pem", ".key"})
            TRY_VOID(remove_file(pinned->path() / (std::string(name) + suffix)));
    TRY_VOID(remove_file(pinned->path() / kIssuedKeysFile));
    for (const char* name : {kGatewayCopiesDir, layout::kReplacedTlsDir})
        if (std::error_code ec; fs::exists(pinned->path() / name, ec)) TRY_VOID(remove_tree(dir / name));
    return remove_file(dir);
}

}  // namespace raftd::cli
