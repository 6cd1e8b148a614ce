// OpenSSL wrappers and peer verification state, shared by tls.cpp and tls_keys.cpp.
#pragma once

#include <openssl/ssl.h>

#include <cstdint>

#include "io/asio/tls.h"

namespace raftd::io::asio {

struct SslDeleter {
    void operator()(SSL* ssl) const { SSL_free(ssl); }
    void operator()(SSL_CTX* context) const { SSL_CTX_free(context); }
    void operator()(X509* certificate) const { X509_free(certificate); }
};
using SslPointer = std::unique_ptr<SSL, SslDeleter>;
using SslContext = std::unique_ptr<SSL_CTX, SslDeleter>;
using Certificate = std::unique_ptr<X509, SslDeleter>;

/// The expected and the actual identity of a connection's peer. Stored as the session's app data and filled
/// in during certificate verification, so that a wrong identity fails the handshake itself.
struct TlsPeer {
    ClusterId cluster;                   // the expected cluster
    const AccessList* access = nullptr;  // the expected names, if the certificates are from another CA
    bool is_member = false;              // whether a member or a client is expected
    std::optional<std::string> host;     // the host that was dialed
    RevocationCheck is_revoked;          // may be empty
    Principal principal;
    Validity validity;                    // of the peer's chain
    std::string rejection;                // why verification failed
    bool is_expired = false;              // verification failed because a certificate has expired
    bool pauses_at_costly_hello = false;  // see TlsSession::is_paused()

    const ReplacedKeys* replaced_keys = nullptr;  // offered to the caller's first hello
    std::optional<ClusterId> requested_cluster;   // named in that hello
    bool uses_replaced_keys = false;              // `cluster` and the trusted CA are those of a replaced cluster
};

struct ServerCertificate::Impl {
    SslContext context;  // only holds the chain and the key
};

struct TlsKeys::Impl {
    SslContext members, clients;  // by the CA that must have signed the peer's certificate
    Principal principal;
    std::string path;  // the certificate file
    Validity validity;
    std::optional<AccessList> access;
    std::string ca_digests;  // identifies the trusted CAs
};

/// Makes the hello of `ssl` ask for `cluster`, in the extension for a server name (RFC 6066, section 3).
void name_cluster(SSL* ssl, ClusterId cluster);

/// Sets `peer.principal` to the identity in `certificate`, whose chain is already verified. Returns an empty string if
/// the identity is as expected, and otherwise the reason for rejecting it.
std::string identify_peer(X509* certificate, TlsPeer& peer);

/// The verification of one certificate outside a handshake.
using ChainCheck = std::unique_ptr<X509_STORE_CTX, void (*)(X509_STORE_CTX*)>;
/// Prepares X509_verify_cert() for `certificate` and its `intermediates` against the CAs of `context`.
ChainCheck make_chain_check(SSL_CTX* context, X509* certificate, STACK_OF(X509) * intermediates);

}  // namespace raftd::io::asio
