// TLS 1.3 for one connection, as a filter between what the program says and what the network carries: no
// socket, no clock, no waiting. Both ends show a certificate of this cluster (base/certified.h), or nothing
// is handed on; only a gate lets in who shows none. Any thread, one at a time. Read next: network.cpp, which
// puts it between socket and frames.
#pragma once

#include <memory>
#include <string>

#include "base/bytes.h"
#include "base/certified.h"
#include "base/result.h"

namespace raftd::io::asio {

/// PEM files.
struct TlsFiles {
    std::string certificate, key;  // who this program is
    std::string members_ca;        // signs members
    std::string clients_ca;        // signs clients; empty: this program has none
};
/// As `raftctl tls` lays them out: member.pem, member.key, members-ca.pem, clients-ca.pem.
TlsFiles tls_files_of_member(const std::string& folder);
/// client.pem, client.key, members-ca.pem.
TlsFiles tls_files_of_client(const std::string& folder);
/// gate.pem, gate.key, members-ca.pem, clients-ca.pem: it is a client of members, and has clients itself.
TlsFiles tls_files_of_gate(const std::string& folder);

/// What the files hold, shared by all connections made while it was in force.
class TlsKeys {
public:
    /// Errors: not_found, denied, bad_input; each names the file and what is wrong with it.
    static Result<std::shared_ptr<const TlsKeys>> load(const TlsFiles& files);
    ~TlsKeys();
    const Certified& self() const;
    /// Whether others that trust the same authorities would take this certificate; with `now`, at this time.
    /// Errors: bad_input.
    Result<void> check_trusted(bool now) const;
    /// Seconds since 1970 at which the first of these certificates ends.
    int64_t expires_s() const;

private:
    friend class TlsSession;
    struct Parts;
    explicit TlsKeys(std::unique_ptr<Parts> parts);
    std::unique_ptr<Parts> parts_;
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
    struct Parts;
    ServerCertificate();
    std::unique_ptr<Parts> parts_;
};

/// A record of a handshake, or an alert. A frame of this protocol begins with its length: its second byte
/// isn't 3 where the first is one of these.
bool begins_as_tls(ByteView bytes);

class TlsSession {
public:
    enum class Role : uint8_t {
        dials,            // a member, from whichever program
        accepts_members,  //
        accepts_clients,
        accepts_visitors,  // clients, and who shows no certificate: other() has no name then
    };
    TlsSession(std::shared_ptr<const TlsKeys> keys, Role role);
    ~TlsSession();
    TlsSession(const TlsSession&) = delete;
    TlsSession& operator=(const TlsSession&) = delete;

    /// Presents `certificate` instead of the certificate in the session's keys. Call this before received().
    void present(const ServerCertificate& certificate);
    /// Bytes that came from the network.
    void received(ByteView sealed);
    /// What the other end said; how many bytes, 0: nothing more for now.
    size_t read(MutableBytes into);
    /// Says it to the other end. Requires: shaken().
    void write(ByteView plain);
    /// Tells the other end that no more will be said.
    void finish();
    /// For the network, in order; valid until the next call that isn't const.
    ByteView to_send() const;
    void sent(size_t bytes);
    /// Memory of its buffers.
    size_t held_bytes() const;
    /// Frees large buffers that hold no data.
    void release_empty_buffers();

    /// The other end has shown who it is.
    bool shaken() const;
    /// Whether `keys` would still let it in: its certificate may have ended since, or its authority been
    /// replaced. True before shaken(), and if it has shown none.
    bool trusted_by(const TlsKeys& keys) const;
    /// The same for the end of the certificate alone, which costs next to nothing.
    bool expired() const;
    /// When what it has shown ends, in seconds since 1970. Requires: shaken().
    int64_t ends_s() const;
    const Certified& other() const;

    enum class Fault : uint8_t {
        none,
        no_tls,     // the other end speaks something else
        untrusted,  // its certificate isn't one of this cluster
        refused,    // it doesn't take the certificate shown here
        broken,
        finished,  // it said that no more will come
    };
    /// After one, nothing more is read, nor written unless it is `finished`; what is left to_send() tells the
    /// other end why.
    Fault fault() const;
    /// In words, with the reason.
    const std::string& why() const;
    /// Returns Reason::certificate_expired or Reason::peer_certificate_expired if an expired certificate
    /// caused the failure, and otherwise Reason::none.
    Reason expiry_reason() const;

private:
    struct Parts;
    std::unique_ptr<Parts> parts_;
};

}  // namespace raftd::io::asio
