// Manages the certificate files of a cluster. The paths are relative to the directory of cluster.toml:
//
//   tls/            raftctl's own client certificate, and the gateway tokens
//   tls/authority/  the two certificate authorities (CAs) and the IDs of issued keys; belongs on one machine only
//   MEMBER/tls/     the certificates of a member and its gateway
//
// Valid files are left unchanged, so repeating an interrupted call completes it.
#pragma once

#include <filesystem>
#include <optional>
#include <string>
#include <vector>

#include "cli/files/directory_builder.h"
#include "cli/tls/authority.h"
#include "conf/settings.h"

namespace raftd::cli {

/// The member CA and the client CA of a cluster, with their keys. They can issue any certificate for it.
struct ClusterCas {
    std::string cluster_name;
    KeyPair members, clients;
    std::filesystem::path cluster_dir = {};
};
/// Where the certificate authorities of a cluster are stored.
enum class CaLocation : uint8_t {
    none,      // the cluster directory contains no certificates
    local,     // in tls/authority on this machine
    remote,    // on another machine: there are certificates here, but no CAs
    external,  // the certificates are from another CA, which raftctl does not manage
};
/// Determines from the files in `cluster_dir`, the directory of cluster.toml, where the cluster's CAs are.
CaLocation locate_ca(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec);
/// Returns the conflict error, with `hint`, for a command that needs CAs that are on another machine.
Error remote_ca_error(const std::filesystem::path& cluster_dir, const std::string& hint);
/// Returns the conflict error for a command that would sign certificates although they are from another CA.
Error external_ca_error();
/// Loads both CAs from tls/authority in `cluster_dir`. Errors: not_found or denied if a file cannot be read;
/// bad_input if a certificate is malformed; failed if a CA has expired or is not valid yet.
Result<ClusterCas> load_cas(const std::filesystem::path& cluster_dir, const std::string& cluster_name);

/// Loads the CAs for a command that signs certificates. Errors: conflict (with `hint`) if the CAs are on
/// another machine; not_found if the cluster has no certificates; any error of load_cas().
Result<ClusterCas> require_local_cas(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec,
                                     const std::string& hint);

/// The member, client or gateway to which a certificate is issued, and the directory for its files.
struct CertificateHolder {
    std::filesystem::path dir;
    Principal principal;
    std::string name;                     // appears in the certificate's subject
    std::vector<std::string> hosts = {};  // DNS names and IP addresses (gateways only)
};
/// Describes raftctl's own client certificate, which has all permissions.
CertificateHolder admin_holder(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec);
/// Describes the certificate of the member in `member_dir`. Takes the member ID from the data directory if
/// that ID is consistent with `spec`, and otherwise from `member`.
CertificateHolder member_holder(const std::filesystem::path& member_dir, const conf::ClusterSpec& spec,
                                const conf::MemberSpec& member);
/// Returns the Principal::key_id of the gateway certificate in `dir`, or 0 if it is missing or malformed.
uint64_t read_gateway_key_id(const std::filesystem::path& dir);
/// Returns the directory in which save_gateway_certificate() keeps the certificate of the gateway of `member`.
std::filesystem::path gateway_copy_dir(const std::filesystem::path& cluster_dir, const std::string& member);
/// Describes the existing gateway certificate in `dir`. Returns std::nullopt if it is missing or malformed.
std::optional<CertificateHolder> load_gateway_holder(const std::filesystem::path& dir);
/// The default permissions of a gateway certificate. They do not allow cursors with holds, which block
/// trimming.
inline const Permissions kDefaultGatewayPermissions{.read = true, .append = true};
/// Checks that a new certificate directory can be created at `dir`. Errors: conflict if `dir` exists; any
/// error of check_writable_dir() for its parent.
Result<void> check_new_tls_dir(const std::string& dir);

/// Options for issuing certificates.
struct IssueOptions {
    int days = kCertificateValidityDays;  // validity period
    bool replace = false;                 // reissue even if the existing certificate is valid
    bool needs_new_key = false;           // also replace the key
};
/// The paths of the files that an operation wrote.
using WrittenPaths = std::vector<std::string>;

/// Creates or repairs the certificate, the key and the copies of the CA certificates in `holder.dir`. Appends
/// the paths of the files that changed to `written`.
Result<void> ensure_certificate(DirectoryBuilder& builder, const ClusterCas& cas, const CertificateHolder& holder,
                                const IssueOptions& issue_options, WrittenPaths& written);

/// The Principal::key_id of the certificates that were issued to one client.
struct IssuedKeys {
    std::vector<uint64_t> ids;
    bool is_complete = false;  // false if tls/authority is a copy, whose original may have issued more certificates
    std::string stamp = {};    // appending this line to tls/authority/issued-keys declares that list complete
};
/// Returns the keys that the CA in `cluster_dir` has recorded for the client `name`. Errors: not_found, denied or
/// damaged if tls/authority cannot be read.
Result<IssuedKeys> find_issued_keys(const std::filesystem::path& cluster_dir, const std::string& name);

/// Describes the certificate that the gateway of `member` should have in `dir`. The permissions and hosts
/// of an earlier certificate are kept, and the host of the member's `http` and its advertised hosts are added.
CertificateHolder gateway_holder(const std::filesystem::path& cluster_dir, const std::filesystem::path& dir,
                                 const conf::ClusterSpec& spec, const conf::MemberSpec& member);
/// Adds the hosts that the gateway of `member` advertises to Kafka clients. The hosts in the member's gateway.toml are
/// known only if its directory is on this machine.
void add_advertised_hosts(const std::filesystem::path& cluster_dir, const conf::MemberSpec& member,
                          std::vector<std::string>& hosts);
/// Creates or repairs the certificate of the member's gateway in `dir`. Does nothing if the member has
/// neither a gateway nor such a certificate.
Result<void> ensure_gateway_certificate(DirectoryBuilder& builder, const ClusterCas& cas,
                                        const std::filesystem::path& dir, const conf::ClusterSpec& spec,
                                        const conf::MemberSpec& member, IssueOptions issue_options,
                                        WrittenPaths& written);
/// Copies a gateway's certificate, without its key, to tls/gateways/NAME before the original moves to another
/// machine, so that gateway_holder() can keep its permissions and hosts.
Result<void> save_gateway_certificate(DirectoryBuilder& builder, const std::filesystem::path& cluster_dir,
                                      const CertificateHolder& gateway);

/// The result of set_up_cluster_tls().
struct TlsSetup {
    WrittenPaths written;
    /// The raftd.toml files that remain to be written, as pairs of a member directory and the new text.
    std::vector<std::pair<std::filesystem::path, std::string>> settings;
    bool has_new_ca = false;  // a member previously trusted a different CA
};
/// Creates or repairs the CAs, raftctl's certificate and the certificates of all local members and their
/// gateways. The caller must call write_tls_settings() last, because a member needs its certificates as soon
/// as TLS is enabled. Errors: bad_input if a raftd.toml is invalid; conflict if the CA belongs to a cluster that a
/// recovery has replaced; failed; io.
Result<TlsSetup> set_up_cluster_tls(DirectoryBuilder& builder, const std::filesystem::path& cluster_dir,
                                    const conf::ClusterSpec& spec, const IssueOptions& issue_options);
/// Enables TLS by writing the raftd.toml files that set_up_cluster_tls() prepared.
Result<void> write_tls_settings(DirectoryBuilder& builder, const TlsSetup& setup);
/// Issues the certificates of a joining member and enables TLS in its raftd.toml. `member_dir` must exist.
/// Unless the directory already has a certificate for this member, its gateway gets a new key.
Result<void> set_up_member_tls(DirectoryBuilder& builder, const ClusterCas& cas,
                               const std::filesystem::path& member_dir, const conf::ClusterSpec& spec,
                               const conf::MemberSpec& member);

/// Enables TLS in the raftd.toml of a joining member of a cluster whose certificates are from another CA. Copies the
/// `[tls]` section of a local member, or else lists the hosts of the members.
Result<void> set_up_external_tls(DirectoryBuilder& builder, const std::filesystem::path& cluster_dir,
                                 const std::filesystem::path& member_dir, const conf::ClusterSpec& spec,
                                 const conf::MemberSpec& member);

/// A certificate file and the result of inspecting it.
struct CertificateFile {
    std::string file;
    Result<CertificateInfo> info;
    bool is_key_exposed = false;  // the key file is accessible to other users
    std::string problem = {};     // why peers would reject this well-formed certificate; empty if none
    bool is_revoked = false;      // set by mark_revoked(), together with `problem`
};
/// Marks the `certificates` whose Principal::key_id is one of `revoked_keys`.
void mark_revoked(std::vector<CertificateFile>& certificates, const std::vector<uint64_t>& revoked_keys);
/// Returns one entry for each certificate in `dirs`, skipping copies of CA certificates. Also verifies their
/// signatures if the first directory is tls/authority.
std::vector<CertificateFile> list_certificates(const std::vector<std::filesystem::path>& dirs);
/// Like list_certificates(), for all certificates of the cluster on this machine, including those from another CA.
std::vector<CertificateFile> list_cluster_certificates(const std::filesystem::path& cluster_dir,
                                                       const conf::ClusterSpec& spec);
/// Returns true if this user can issue the cluster's certificates on this machine.
bool can_sign(const std::filesystem::path& cluster_dir, const conf::ClusterSpec& spec);
/// Returns the shell command that replaces `certificate`, or advice if the replacement must be issued elsewhere.
/// `can_sign_here` is the result of can_sign().
std::string renewal_hint(const CertificateFile& certificate, bool can_sign_here);
/// Returns the path of MEMBER/tls for each member whose directory is on this machine.
std::vector<std::filesystem::path> member_tls_dirs(const std::filesystem::path& cluster_dir,
                                                   const conf::ClusterSpec& spec);
/// Returns all directories that may contain the cluster's certificates, in this order: tls/authority, tls,
/// the NAME-tls directories of clients and gateways, and the tls directories of local members.
std::vector<std::filesystem::path> all_tls_dirs(const std::filesystem::path& cluster_dir,
                                                const conf::ClusterSpec& spec);

/// Deletes the certificates and keys in `dir`, and then `dir` itself if it is empty. Leaves a directory alone
/// that PinnedDirectory refuses. Fails like remove_file().
[[nodiscard]] Result<void> remove_certificates(const std::filesystem::path& dir);

}  // namespace raftd::cli
