// What tls.cpp and tls_keys.cpp share: OpenSSL's objects, and the check of who shows a certificate.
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

/// Of one connection: who the other end must be, and who it is. The session's app data, filled in while its
/// certificate is verified, so that it is told at once when that is wrong.
struct TlsPeer {
    ClusterId cluster;       // of both
    bool is_member = false;  // else a client
    Principal principal;
    int64_t expiry_s = INT64_MAX;  // since 1970: the first end in the chain that it has shown
    std::string rejection;         // why it isn't trusted
    bool is_expired = false;       // verification failed because a certificate has expired
};

struct ServerCertificate::Impl {
    SslContext context;  // only holds the chain and the key
};

struct TlsKeys::Impl {
    SslContext members, clients;  // by whom the other end's certificate is signed
    Principal principal;
    std::string path;  // of its certificate
    int64_t expiry_s = 0;
};

}  // namespace raftd::io::asio
