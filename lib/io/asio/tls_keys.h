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
    ClusterId cluster;       // the expected cluster
    bool is_member = false;  // whether a member or a client is expected
    Principal principal;
    int64_t expiry_s = INT64_MAX;  // earliest expiry in the peer's chain, in Unix seconds
    std::string rejection;         // why verification failed
    bool is_expired = false;       // verification failed because a certificate has expired
};

struct ServerCertificate::Impl {
    SslContext context;  // only holds the chain and the key
};

struct TlsKeys::Impl {
    SslContext members, clients;  // by the CA that must have signed the peer's certificate
    Principal principal;
    std::string path;  // the certificate file
    int64_t expiry_s = 0;
};

}  // namespace raftd::io::asio
