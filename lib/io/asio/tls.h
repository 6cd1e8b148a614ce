// Mutual TLS 1.3 as an in-memory filter, without sockets or blocking. Before any data is delivered, both ends must
// present a certificate of this cluster (lib/base/principal.h), or one from another certificate authority that has a
// trusted host name (lib/base/access_list.h). Only a gateway accepts clients without a certificate. network_tls.cpp
// connects the filter to sockets.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/access_list.h"
#include "base/bytes.h"
#include "base/result.h"

struct x509_st;  // OpenSSL's X509

namespace raftd::io::asio {

/// Returns the Principal::key_id for `certificate`, which is derived from the SHA-256 of its public key. Unlike the
/// signature, which anyone can turn into another valid one, the key cannot be altered without the CA.
uint64_t key_id_of(const x509_st* certificate);
/// Returns true if the key with this Principal::key_id has been revoked.
using RevocationCheck = std::function<bool(uint64_t key_id)>;

/// The paths of the PEM files that a program needs for TLS.
struct TlsFiles {
    std::string certificate, key;  // this program's identity
    std::string members_ca;        // the certificate authority (CA) for members
    std::string clients_ca;        // the CA for clients; empty if the program accepts none
    /// Set if the certificates are from another CA. If the list has members, this program must be one of them.
    std::optional<AccessList> access = {};

    std::vector<std::string> paths() const { return {certificate, key, members_ca, clients_ca}; }
};
/// Returns true if `dir` has tls.crt, tls.key or ca.crt, which are the files from another CA. The next three functions
/// then return those paths instead of their own.
bool has_external_certificate(const std::string& dir);
/// Returns the paths of a member's files in `dir`: member.pem, member.key, members-ca.pem and clients-ca.pem.
TlsFiles member_tls_files(const std::string& dir);
/// Returns the paths of a client's files in `dir`: client.pem, client.key and members-ca.pem.
TlsFiles client_tls_files(const std::string& dir);
/// Returns the paths of a gateway's files in `dir`: gate.pem, gate.key, members-ca.pem and clients-ca.pem.
TlsFiles gateway_tls_files(const std::string& dir);

/// When a set of certificates first expires and first needs a warning, in Unix seconds.
struct Validity {
    int64_t expiry_s = INT64_MAX, warning_s = INT64_MAX;

    /// Returns the validity of one certificate. The warning starts in the last quarter of its lifetime, because
    /// automatic renewal is usually due at two thirds, and at most 30 days before it expires.
    static Validity of(int64_t start_s, int64_t expiry_s);
    /// Keeps the earlier of each time.
    void merge(const Validity& other);
};

/// A loaded certificate, key and set of CAs. Immutable, and shared by all connections that were opened with
/// it.
class TlsKeys {
public:
    /// Loads and validates `files`. Fails with not_found, denied or bad_input, and names the file and the
    /// problem.
    static Result<std::shared_ptr<const TlsKeys>> load(const TlsFiles& files);
    /// Loads a client's changed files. Also fails with bad_input if the members would probably reject the new
    /// certificate, while `previous` is still usable.
    static Result<std::shared_ptr<const TlsKeys>> reload_client(const TlsFiles& files, const TlsKeys& previous);
    /// Loads a member's files from `dir` and calls check_trusted(). `access` must have members if the files are from
    /// another CA, and must otherwise be empty.
    static Result<std::shared_ptr<const TlsKeys>> load_member(const std::string& dir, const AccessList& access,
                                                              bool checks_expiry);
    /// Loads a member's files from `dir`, without the clients' CA, and whether or not they have expired. Also fails
    /// with bad_input if they are not those of a member of `cluster`.
    static Result<std::shared_ptr<const TlsKeys>> load_replaced(const std::string& dir, ClusterId cluster);
    ~TlsKeys();
    /// Returns the identity in the certificate. With another CA, only the members know its permissions, so the result
    /// has all of them.
    const Principal& principal() const;
    /// Fails with bad_input if this certificate does not verify against the members' certificate authority
    /// (CA), so that peers would reject the certificate. The validity period is checked only if
    /// `checks_expiry` is true.
    Result<void> check_trusted(bool checks_expiry) const;
    /// Returns the validity of the certificate and of the CAs that it depends on. Other CAs in a bundle are ignored.
    const Validity& validity() const;
    /// Returns true if `other` presents the same certificate.
    bool has_same_certificate(const TlsKeys& other) const;
    /// Returns true if `other` accepts the same peers with the same permissions.
    bool has_same_trust(const TlsKeys& other) const;

    struct Impl;
    /// Returns OpenSSL's objects, which only the files that include tls_keys.h can use.
    const Impl& impl() const { return *impl_; }

private:
    explicit TlsKeys(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

/// The keys that a member had in the clusters that its own cluster has replaced.
using ReplacedKeys = std::vector<std::shared_ptr<const TlsKeys>>;

/// A certificate chain from any certificate authority, with its private key, that a server presents to
/// clients.
class ServerCertificate {
public:
    /// Loads two PEM files. `chain` starts with the server's certificate. Returns bad_input if a file is
    /// unreadable or if the key does not match the certificate.
    static Result<std::shared_ptr<const ServerCertificate>> load(const std::string& chain, const std::string& key);
    ~ServerCertificate();

private:
    friend class TlsSession;
    struct Impl;
    ServerCertificate();
    std::unique_ptr<Impl> impl_;
};

/// Returns true if `bytes`, which must not be empty, start like a TLS handshake or alert record. A raftd
/// frame starts with its length and cannot be mistaken for one.
bool is_tls_record_start(ByteView bytes);

/// Makes OpenSSL count its allocations for TlsSession::state_bytes(), and makes a handshake fail if it keeps more than
/// 192 KiB. This affects the whole process, so call it once, before any other use of OpenSSL. Fails with bad_input
/// if OpenSSL has already allocated memory.
Result<void> measure_tls_memory();

/// The TLS state of one connection. Pass received bytes to feed() and send pending_output(). Not thread-safe.
class TlsSession {
public:
    enum class Role : uint8_t {
        connects,            // connects to a member
        connects_as_member,  // also names its cluster in the hello, if its certificate has one
        accepts_members,
        accepts_clients,
        accepts_http_clients,  // a certificate is optional; without one, peer() has no name
    };
    /// If the session connects, a certificate from another CA must be valid for `host`.
    TlsSession(std::shared_ptr<const TlsKeys> keys, Role role, std::string host = {});
    ~TlsSession();
    TlsSession(const TlsSession&) = delete;
    TlsSession& operator=(const TlsSession&) = delete;

    /// Presents `certificate` instead of the certificate in the session's keys. Call this before feed().
    void set_certificate(const ServerCertificate& certificate);
    /// Fails the handshake with the alert certificate_revoked if `is_revoked` returns true. Call this before feed().
    void set_revocation_check(RevocationCheck is_revoked);
    /// Uses one of `keys` instead of the session's own if the caller asks for its cluster. The caller must then be a
    /// member of that cluster, and peer() says so. `keys` must outlive the handshake. Call this before feed().
    void offer_replaced_keys(const ReplacedKeys& keys);
    /// Adds bytes that were received from the network.
    void feed(ByteView ciphertext);
    /// Makes feed() stop before a key exchange that takes ten times as long as the usual ones. Call this before feed().
    void pause_at_costly_hello();
    /// Returns true if feed() has stopped for that reason. The handshake then continues only with resume().
    bool is_paused() const;
    void resume();
    /// Decrypts received data into `into`. Returns the number of bytes, or 0 if none are available.
    size_t read(MutableBytes into);
    /// Encrypts `plaintext` and appends it to pending_output(). Requires is_established().
    void write(ByteView plaintext);
    /// Queues a close_notify alert, which tells the peer that no more data will be sent.
    void shutdown();
    /// Returns the bytes to send to the network. The view is valid until the next non-const call.
    ByteView pending_output() const;
    void consume_output(size_t bytes);
    /// Returns the memory used by the session's buffers.
    size_t buffer_bytes() const;
    /// Returns the memory that OpenSSL holds for this session, or 0 without measure_tls_memory(). The first sessions
    /// also count the caches that they fill.
    size_t state_bytes() const;
    /// Frees large buffers that hold no data.
    void release_empty_buffers();

    /// Returns true once the handshake has completed.
    bool is_established() const;
    /// Returns false if the peer's certificate has expired, or if `keys` would reject it or give it another identity.
    /// Returns true before the handshake has completed and if the peer presented no certificate.
    bool is_trusted_by(const TlsKeys& keys) const;
    /// Returns true if any certificate in the peer's chain, including the CA, has expired. Much cheaper than
    /// is_trusted_by().
    bool is_peer_expired() const;
    /// Returns the validity of the peer's certificate chain. Requires is_established().
    const Validity& peer_validity() const;
    const Principal& peer() const;
    /// Returns the cluster that the caller named in its hello, if any. Anybody can name any cluster.
    std::optional<ClusterId> requested_cluster() const;

    enum class Failure : uint8_t {
        none,
        no_tls,                // the peer does not use TLS
        peer_untrusted,        // the peer's certificate is not valid for this cluster
        certificate_rejected,  // the peer rejected the local certificate
        protocol,
        peer_closed,  // the peer sent close_notify
    };
    /// Returns why the session failed, or Failure::none. After a failure, reading stops, and writing is
    /// possible only after peer_closed. pending_output() may still hold an alert for the peer.
    Failure failure() const;
    /// Returns a description of the failure for error messages.
    const std::string& failure_message() const;
    /// Returns Reason::certificate_expired or Reason::peer_certificate_expired if an expired certificate
    /// caused the failure, and otherwise Reason::none.
    Reason expiry_reason() const;

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::io::asio
