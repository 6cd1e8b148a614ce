// Signs the values that entitle an HTTP caller to use a producer. Members see only the gateway, so without a
// signature any caller could append as, or fence, a producer whose ID it has guessed. In a cluster with TLS,
// all gateways share a secret that raftctl stores in gate.key. Without that secret, a signature depends only
// on the cluster's ID and genesis hash, which a caller can reconstruct, so it guards only against mistakes. A
// restored cluster has a new ID and a new hash.
#pragma once

#include "gateway/api/routes.h"

namespace raftd::gateway {

/// Returns the first eight hex digits of the cluster's ID. Producer keys, event IDs and the Raftd-Cluster
/// header contain these digits, because a restored cluster may have different records at the same LSNs.
std::string short_cluster_id(const ClusterId& cluster);

/// Creates and verifies the signed producer keys and append receipts that the gateway gives to HTTP callers.
class Signer {
public:
    /// `secret` is empty if the gateway has none.
    Signer(const ClusterId& cluster, uint64_t genesis, std::string secret);
    void set_secret(std::string secret) { secret_ = std::move(secret); }

    /// Returns the first eight digits of the cluster's ID and a hyphen. Every signature starts with them.
    const std::string& prefix() const { return prefix_; }
    /// Returns a 409 error if `value` does not start with prefix(), and std::nullopt otherwise. `parameter`
    /// names the value in the message.
    std::optional<HttpError> check_cluster(std::string_view parameter, std::string_view value) const;

    /// Returns the value of the `key` parameter for a producer that was opened over HTTP.
    std::string make_key(uint64_t producer) const;
    /// Returns std::nullopt if `key` is the producer's key. Otherwise returns a 409 error if the key is from
    /// another cluster, or a 403 error.
    std::optional<HttpError> check_key(uint64_t producer, std::string_view key) const;

    /// Describes a request without a sequence number whose outcome is partly or entirely unknown.
    struct Receipt {
        struct Batch {
            uint64_t sequence = 0, count = 0;
            uint64_t offset = 0;  // the number of records of other requests that come first in the batch
        };
        uint64_t producer = 0;       // the gateway's own producer, which sent the batches
        uint64_t committed = 0;      // the number of leading records that are known to be committed
        std::vector<Batch> unknown;  // the batches that follow those records, in order
    };
    /// Serializes and signs `receipt`. Returns the value for the `receipt` parameter.
    std::string encode(const Receipt& receipt) const;
    /// Verifies `text` and parses it into `into`. Returns an error unless encode() produced `text` for
    /// `producer`.
    std::optional<HttpError> decode(uint64_t producer, std::string_view text, Receipt& into) const;

private:
    std::string sign(const std::string& subject) const;
    std::optional<HttpError> verify(std::string_view parameter, const std::string& subject,
                                    std::string_view signature) const;

    std::string prefix_, secret_, identity_;
};

}  // namespace raftd::gateway
