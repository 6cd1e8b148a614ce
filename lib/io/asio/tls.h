// TLS 1.3 for one connection, as a filter between what the program says and what the network carries: no
// socket, no clock, no waiting. Both ends show a certificate of this cluster (lib/base/principal.h), or
// nothing is handed on; only a gate lets in who shows none. Any thread, one at a time. Read next:
// network.cpp, which puts it between socket and frames.
#pragma once

#include <memory>
#include <string>

#include "base/bytes.h"
#include "base/principal.h"
#include "base/result.h"

namespace raftd::io::asio {

/// PEM files.
struct TlsFiles {
    std::string certificate, key;  // who this program is
    std::string members_ca;        // signs members
    std::string clients_ca;        // signs clients; empty: this program has none
};
/// As `raftctl tls` lays them out: member.pem, member.key, members-ca.pem, clients-ca.pem.
TlsFiles member_tls_files(const std::string& dir);
/// client.pem, client.key, members-ca.pem.
TlsFiles client_tls_files(const std::string& dir);
/// gate.pem, gate.key, members-ca.pem, clients-ca.pem: it is a client of members, and has clients itself.
TlsFiles gateway_tls_files(const std::string& dir);

/// What the files hold, shared by all connections made while it was in force.
class TlsKeys {
public:
    /// Errors: not_found, denied, bad_input; each names the file and what is wrong with it.
    static Result<std::shared_ptr<const TlsKeys>> load(const TlsFiles& files);
    ~TlsKeys();
    const Principal& principal() const;
    /// Whether others that trust the same authorities would take this certificate; with `now`, at this time.
    /// Errors: bad_input.
    Result<void> check_trusted(bool checks_expiry) const;
    /// Seconds since 1970 at which the first of these certificates ends.
    int64_t expiry_s() const;

private:
    friend class TlsSession;
    struct Impl;
    explicit TlsKeys(std::unique_ptr<Impl> impl);
    std::unique_ptr<Impl> impl_;
};

/// A certificate chain from any certificate authority, with its private key, that a server presents to
/// clients.
class ServerCertificate {
public:
    /// Loads two PEM files. `chain` starts with the server's certificate. Returns bad_input if a file is
    /// unreadable or if the key does not match the certificate.
    static Result<std::shared_ptr<const ServerCertificate>> load(const std::string& chain,
                                                                 const std::string& key);
    ~ServerCertificate();

private:
    friend class TlsSession;
    struct Impl;
    ServerCertificate();
    std::unique_ptr<Impl> impl_;
};

/// A record of a handshake, or an alert. A frame of this protocol begins with its length: its second byte
/// isn't 3 where the first is one of these.
bool is_tls_record_start(ByteView bytes);

class TlsSession {
public:
    enum class Role : uint8_t {
        connects,         // a member, from whichever program
        accepts_members,  //
        accepts_clients,
        accepts_http_clients,  // clients, and who shows no certificate: other() has no name then
    };
    TlsSession(std::shared_ptr<const TlsKeys> keys, Role role);
    ~TlsSession();
    TlsSession(const TlsSession&) = delete;
    TlsSession& operator=(const TlsSession&) = delete;

    /// Presents `certificate` instead of the certificate in the session's keys. Call this before received().
    void set_certificate(const ServerCertificate& certificate);
    /// Bytes that came from the network.
    void feed(ByteView ciphertext);
    /// What the other end said; how many bytes, 0: nothing more for now.
    size_t read(MutableBytes into);
    /// Says it to the other end. Requires: shaken().
    void write(ByteView plaintext);
    /// Tells the other end that no more will be said.
    void shutdown();
    /// For the network, in order; valid until the next call that isn't const.
    ByteView pending_output() const;
    void consume_output(size_t bytes);
    /// Memory of its buffers.
    size_t buffer_bytes() const;
    /// Frees large buffers that hold no data.
    void release_empty_buffers();

    /// The other end has shown who it is.
    bool is_established() const;
    /// Whether `keys` would still let it in: its certificate may have ended since, or its authority been
    /// replaced. True before shaken(), and if it has shown none.
    bool is_trusted_by(const TlsKeys& keys) const;
    /// The same for the end of the certificate alone, which costs next to nothing.
    bool is_peer_expired() const;
    /// When what it has shown ends, in seconds since 1970. Requires: shaken().
    int64_t peer_expiry_s() const;
    const Principal& peer() const;

    enum class Failure : uint8_t {
        none,
        no_tls,                // the other end speaks something else
        peer_untrusted,        // its certificate isn't one of this cluster
        certificate_rejected,  // it doesn't take the certificate shown here
        protocol,
        peer_closed,  // it said that no more will come
    };
    /// After one, nothing more is read, nor written unless it is `finished`; what is left pending_output()
    /// tells the other end why.
    Failure failure() const;
    /// In words, with the reason.
    const std::string& failure_message() const;
    /// Returns Reason::certificate_expired or Reason::peer_certificate_expired if an expired certificate
    /// caused the failure, and otherwise Reason::none.
    Reason expiry_reason() const;

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::io::asio
