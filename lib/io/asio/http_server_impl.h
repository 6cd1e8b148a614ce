// The state of an HttpServer. http_accept.cpp accepts and evicts connections, and http_server.cpp serves
// them. Loop thread.
#pragma once

#include <boost/asio/steady_timer.hpp>
#include <deque>
#include <map>
#include <vector>

#include "io/asio/http_connection.h"
#include "io/asio/http_server.h"
#include "io/asio/loop.h"

namespace raftd::io::asio {

struct HttpServer::Impl {
    using Descriptor = boost::asio::posix::stream_descriptor;
    using Ptr = std::shared_ptr<HttpConnection>;
    using Phase = HttpConnection::Phase;

    /// The loop runs socket handlers until none is ready, so a flood would keep it from ever ending its turn.
    /// After this many reads or accepts, the server waits for sockets again only once take() has been called.
    static constexpr uint32_t kReadsPerTurn = 256, kAcceptsPerTurn = 64;

    Impl(Loop& loop_in, HttpOptions options_in)
        : loop(loop_in), options(options_in), acceptor(loop.context()), timer(loop.context()) {}

    Instant now() { return loop.world().clock.now(); }
    void wait_to_accept();
    void accept();
    void set_owner(HttpConnection& conn, bool is_authenticated, const std::string& name);
    void remove_owner(HttpConnection& conn);
    bool evict_connection();
    void limit_unread_responses();
    /// Closes the connection and reports it with an HttpDropped event.
    void drop(Ptr conn, std::string_view reason);
    void defer(const Ptr& conn);
    void resume_deferred();
    void wait_to_read(const Ptr& conn);
    void wait_to_write(const Ptr& conn);
    void read(const Ptr& conn);
    void read_body(HttpId id, size_t bytes_max);
    bool decrypt(const Ptr& conn, std::string_view ciphertext);
    void send_tls_required(const Ptr& conn);
    void parse_input(const Ptr& conn);
    void flush(const Ptr& conn);
    void on_output_drained(const Ptr& conn);
    void finish_response(const Ptr& conn);
    void close_connection(const Ptr& conn);
    void sweep();
    void schedule_sweep();
    void check_timeouts(const Ptr& conn, Instant at);
    void dispatch_request(const Ptr& conn, HttpRequest request);
    HttpHeaders default_headers(HttpConnection& conn) const;
    Ptr find(HttpId id) const {
        const auto found = active_requests.find(id);
        return found == active_requests.end() ? nullptr : found->second;
    }

    Loop& loop;
    const HttpOptions options;
    std::shared_ptr<const TlsKeys> tls;
    std::shared_ptr<const ServerCertificate> certificate;
    Descriptor acceptor;
    boost::asio::steady_timer timer;
    bool is_listening = false, is_waiting_to_accept = false, is_sweep_scheduled = false;
    std::vector<Ptr> connections;  // oldest first
    HttpOwners owners;
    std::map<HttpId, Ptr> active_requests;
    uint64_t last_id = 0;
    std::deque<HttpEvent> events;
    uint32_t reads_this_turn = 0, accepts_this_turn = 0;  // in this turn
    std::vector<Ptr> deferred;
    /// What waits in the loop looks here whether there still is a server.
    std::shared_ptr<bool> alive = std::make_shared<bool>(true);
};

}  // namespace raftd::io::asio
