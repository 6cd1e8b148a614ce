#include "tests/support/fake_cluster.h"

#include <algorithm>

#include "base/result.h"
#include "proto/control.pb.h"

namespace raftd::fakes {

using proto::AppendCode;
using proto::FrameType;

FakeCluster::FakeCluster(int members) {
    for (int i = 1; i <= members; ++i) {
        FakeMember& member = members_.emplace_back();
        member.id = static_cast<uint64_t>(i);
        member.name = "n" + std::to_string(i);
        member.address = "10.0.0." + std::to_string(i) + ":7201";
        member.log = &log_;
    }
}

std::vector<std::string> FakeCluster::addresses() const {
    std::vector<std::string> all;
    for (const FakeMember& member : members_) all.push_back(member.address);
    return all;
}

void FakeCluster::report_progress(uint64_t id) {
    const proto::Progress fixed{sizeof fixed, 0};
    for (const auto& [conn, member_id] : conns_)
        if (member_id == id)
            respond(member(id), conn, proto::make_frame(FrameType::progress, 0, proto::fixed_bytes(fixed)));
}

size_t FakeCluster::connections(uint64_t id) const {
    return static_cast<size_t>(
        std::count_if(conns_.begin(), conns_.end(), [&](const auto& conn) { return conn.second == id; }));
}

void FakeCluster::schedule(std::function<void()> action) { queue_.emplace(now_ + latency, std::move(action)); }

void FakeCluster::deliver_to_client(io::Event event, io::ConnId conn) {
    event.now = now_;
    auto owner = owners_.find(conn);
    bool is_additional = owner != owners_.end() && std::find(additional_handlers_.begin(), additional_handlers_.end(),
                                                             owner->second) != additional_handlers_.end();
    running_ = is_additional ? owner->second : handler_;
    running_->handle(event);
}

void FakeCluster::end_turns() {
    running_ = handler_;
    handler_->end_turn(now_);
    for (io::Handler* other : additional_handlers_) {
        running_ = other;
        other->end_turn(now_);
    }
    running_ = nullptr;
}

bool FakeCluster::turn(Instant until) {
    Instant next = std::min(wake_, queue_.empty() ? kNever : queue_.begin()->first);
    if (next > std::max(until, now_)) {
        now_ = std::max(until, now_);
        return false;
    }
    now_ = std::max(now_, next);
    if (wake_ <= now_) {
        wake_ = kNever;
        deliver_to_client({now_, io::Wakeup{}}, io::kNoConn);
    }
    while (!queue_.empty() && queue_.begin()->first <= now_) {
        auto action = std::move(queue_.begin()->second);
        queue_.erase(queue_.begin());
        action();
    }
    end_turns();
    return true;
}

bool FakeCluster::run_until(const std::function<bool()>& done, Duration limit) {
    Instant end = now_ + limit;
    end_turns();
    while (!done())
        if (!turn(end)) return false;
    return true;
}

void FakeCluster::run_for(Duration time) {
    run_until([] { return false; }, time);
}

io::ConnId FakeCluster::connect(io::ConnClass, std::string_view address) {
    io::ConnId conn{++last_conn_};
    owners_[conn] = running_ != nullptr ? running_ : handler_;
    auto found = std::find_if(members_.begin(), members_.end(),
                              [&](const FakeMember& member) { return member.address == address; });
    auto reachability = found == members_.end() ? FakeMember::Reachability::refuses : found->reachability;
    if (reachability == FakeMember::Reachability::silent) {
        conns_[conn] = 0;  // registers the connection for close()
        return conn;
    }
    uint64_t id = found == members_.end() ? 0 : found->id;
    conns_[conn] = id;
    schedule([this, conn, reachability, text = std::string(address)] {
        if (!conns_.contains(conn)) return;
        if (reachability == FakeMember::Reachability::up)
            return deliver_to_client({now_, io::Opened{conn, io::ConnClass::client, false, text}}, conn);
        conns_.erase(conn);
        const bool denies = reachability == FakeMember::Reachability::denies;
        deliver_to_client(
            {now_, io::Closed{conn, denies ? io::CloseReason::certificate_rejected : io::CloseReason::refused}}, conn);
    });
    return conn;
}

void FakeCluster::close(io::ConnId conn) {
    conns_.erase(conn);
    for (FakeMember& member : members_)
        std::erase_if(member.streams, [&](const auto& tail) { return tail.conn == conn; });
}

void FakeCluster::disconnect(uint64_t id, FakeMember::Reachability reachability, io::CloseReason reason) {
    member(id).reachability = reachability;
    member(id).streams.clear();
    std::vector<io::ConnId> ended;
    for (const auto& [conn, to] : conns_)
        if (to == id) ended.push_back(conn);
    for (io::ConnId conn : ended) {
        conns_.erase(conn);
        if (reachability == FakeMember::Reachability::silent) continue;
        schedule([this, conn, reason] { deliver_to_client({now_, io::Closed{conn, reason}}, conn); });
    }
}

void FakeCluster::disconnect_with_late_delivery(uint64_t id, Duration delay) {
    for (const auto& [conn, to] : conns_)
        if (to == id) late_conns_[conn] = {id, delay};
    disconnect(id, FakeMember::Reachability::up);
}

void FakeCluster::send(io::ConnId conn, std::span<const Slice> parts) {
    if (!conns_.contains(conn)) return;
    std::vector<std::byte> bytes;
    for (const Slice& part : parts) bytes.insert(bytes.end(), part.view().begin(), part.view().end());
    while (!bytes.empty()) {
        proto::FrameHeader header;
        std::memcpy(&header, bytes.data(), sizeof header);
        Slice frame = Slice::copy_of(ByteView(bytes).first(header.length));
        bytes.erase(bytes.begin(), bytes.begin() + header.length);
        if (bytes_per_second == 0) {
            schedule([this, conn, frame] { receive(conn, frame); });
            continue;
        }
        Instant& done_at = send_done_at_[conn];
        done_at = std::max(done_at, now_) +
                  Duration{static_cast<int64_t>(uint64_t{header.length} * 1'000'000'000 / bytes_per_second)};
        queue_.emplace(done_at + latency, [this, conn, frame] { receive(conn, frame); });
    }
}

uint64_t FakeCluster::unacknowledged_bytes(io::ConnId conn) {
    auto done_at = send_done_at_.find(conn);
    if (done_at == send_done_at_.end() || !conns_.contains(conn))
        return done_at == send_done_at_.end() ? 0 : 1;  // a broken connection never drains
    const auto left = static_cast<uint64_t>(std::max<int64_t>((done_at->second - now_).ns, 0));
    return left * bytes_per_second / 1'000'000'000;
}

void FakeCluster::respond(FakeMember& member, io::ConnId conn, const Slice& frame) {
    if (member.mute) return;
    proto::FrameHeader sent_header;
    std::memcpy(&sent_header, frame.data(), sizeof sent_header);
    Instant& delayed_until = delayed_until_[conn];
    if (static_cast<FrameType>(sent_header.type) == FrameType::tail_data) {
        const Instant begins_at = std::max(delayed_until, now_);
        delayed_until = begins_at + tail_data_delay;
        for (Instant at = begins_at; is_receiving && at < delayed_until; at = at + milliseconds(100))
            queue_.emplace(at + latency, [this, conn] { deliver_to_client({now_, io::Receiving{conn}}, conn); });
    }
    queue_.emplace(std::max(delayed_until, now_) + latency, [this, conn, frame, sent_header] {
        if (!conns_.contains(conn)) return;
        proto::FrameHeader header = sent_header;
        if (edit_frame) {
            ByteView sent = frame.view().subspan(sizeof header);
            std::vector<std::byte> payload(sent.begin(), sent.end());
            edit_frame(header.type, header.stream, payload);
            return deliver_to_client(
                {now_, io::Frame{conn, header.type, header.flags, header.stream, Slice::copy_of(payload)}}, conn);
        }
        deliver_to_client(
            {now_, io::Frame{conn, header.type, header.flags, header.stream, frame.suffix(sizeof header)}}, conn);
    });
}

void FakeCluster::receive(io::ConnId conn, Slice frame) {
    auto found = conns_.find(conn);
    auto late = late_conns_.find(conn);
    if (found == conns_.end() && late == late_conns_.end()) return;
    if (found == conns_.end() && late->second.second.ns > 0) {
        queue_.emplace(now_ + late->second.second, [this, conn, frame] {
            late_conns_[conn].second = {};
            receive(conn, frame);
        });
        return;
    }
    FakeMember& to = member(found != conns_.end() ? found->second : late->second.first);
    if (to.mute) return;
    proto::FrameHeader header;
    std::memcpy(&header, frame.data(), sizeof header);
    ByteView payload = frame.view().subspan(sizeof header);
    if (proto::check_payload(header, payload) != proto::FrameError::none) std::abort();
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::hello: return on_hello(to, conn, payload);
        case FrameType::append: return on_append(to, conn, header.stream, payload);
        case FrameType::tail_open: return on_tail_open(to, conn, header.stream, payload);
        case FrameType::tail_credit: {
            proto::TailCredit credit;
            proto::read_fixed(payload, credit);
            for (auto& tail : to.streams)
                if (tail.conn == conn && tail.stream == header.stream) {
                    tail.credit += static_cast<int64_t>(credit.bytes);
                    serve_tail(to, tail);
                }
            return;
        }
        case FrameType::tail_close:
            std::erase_if(to.streams,
                          [&](const auto& tail) { return tail.conn == conn && tail.stream == header.stream; });
            return;
        case FrameType::request: return on_request(to, conn, header.stream, payload);
        default: std::abort();
    }
}

static void describe_batch(const EntryHeader& header, pb::SequenceInfo& info) {
    info.set_lsn_first(header.lsn_first);
    info.set_record_count(header.record_count);
    info.set_term(header.term);
    info.set_timestamp_ms(header.timestamp_ms);
    info.set_body_checksum(header.body_checksum);
}

static void describe_producer(const FakeLog& log, const FakeProducer& producer, const pb::Request& request,
                              pb::ProducerResponse& out) {
    out.set_id(producer.id);
    out.set_epoch(producer.epoch);
    out.set_last_sequence(producer.last);
    out.set_records(producer.records);
    out.set_name(producer.name);

    const pb::QueryProducer& query = request.query_producer();
    for (uint64_t back = 0; back <= query.before() && producer.batches.contains(query.sequence() - back); ++back)
        describe_batch(producer.batches.at(query.sequence() - back),
                       back == 0 ? *out.mutable_sequence() : *out.add_before());

    if (!log.keeps_epochs || producer.name.empty()) return;
    out.set_holder(producer.holder);
    const auto end = producer.epoch_ends.find(std::max(query.epoch(), request.open_producer().epoch()));
    if (end != producer.epoch_ends.end()) out.set_epoch_end(end->second);
    for (uint64_t sequence = out.epoch_end(); out.fenced() && producer.batches.contains(sequence); --sequence)
        describe_batch(producer.batches.at(sequence), *out.add_before());
}

void FakeCluster::on_request(FakeMember& to, io::ConnId conn, uint32_t stream, ByteView payload) {
    pb::Request request;
    pb::Response response;
    ByteView message = proto::extract_message(payload);
    request.ParseFromArray(message.data(), static_cast<int>(message.size()));
    const bool is_about_retention = request.has_retention() || request.has_cursors() || request.has_change_cursor();
    const FakeProducer* producer = nullptr;
    if (request.has_status()) {
        ++to.status_requests;
        response.mutable_status()->set_node_id(to.id);
        response.mutable_status()->set_leader(to.leader);
        response.mutable_status()->set_commit_index(to.log->entries.size());
        response.mutable_status()->set_applied_index(to.log->entries.size());
        response.mutable_status()->set_commit_lsn(raw(to.log->end().lsn_next) - 1);
    } else if (request.has_ping()) {
        ++to.pings;
        pb::Pong& pong = *response.mutable_pong();
        pong.set_leader(to.leader);
        pong.set_commit_index(to.log->entries.size());
        pong.set_applied_index(std::min<uint64_t>(to.log->entries.size(), to.applied_index_max));
        pong.set_commit_lsn(raw(to.log->end().lsn_next) - 1);
        pong.set_is_blocked(to.is_blocked);
    } else if (request.has_list_members()) {
        response.mutable_member_list()->set_leader(to.leader);
        response.mutable_member_list()->set_next_id(to.id);  // identifies the responder
    } else if (to.leader != to.id) {
        response.mutable_error()->set_code(static_cast<uint32_t>(Errc::unavailable));
        response.mutable_error()->set_message("not the leader");
        response.mutable_error()->set_leader(to.leader);
    } else if (to.denies_retention && is_about_retention) {
        response.mutable_error()->set_code(static_cast<uint32_t>(Errc::denied));
        response.mutable_error()->set_message("the member has denied the request");
    } else if (request.has_open_producer()) {
        ++to.opens;
        const auto& open = request.open_producer();
        producer = to.log->find_producer(open.name(), open.id());
        bool fenced = producer != nullptr && open.epoch() != 0 && open.epoch() != producer->epoch;
        if (!fenced) producer = to.log->open_producer(open.name(), open.id(), open.holder());
        response.mutable_producer()->set_fenced(fenced && open.holder() != producer->holder);
        if (producer == nullptr) {
            response.mutable_error()->set_code(static_cast<uint32_t>(Errc::not_found));
            response.mutable_error()->set_message("no such producer");
        }
    } else if (request.has_close_producer()) {
        ++to.closes;
        producer = to.log->find_producer({}, request.close_producer().id());
        if (producer != nullptr && producer->epoch == request.close_producer().epoch())
            to.log->producers.erase(std::exchange(producer, nullptr)->id);
        response.mutable_producer();
    } else if (request.has_query_producer()) {
        ++to.queries;
        const auto& query = request.query_producer();
        producer = to.log->find_producer(query.name(), query.id());
        response.mutable_producer();
    }
    if (producer != nullptr) describe_producer(*to.log, *producer, request, *response.mutable_producer());
    if (request.has_open_producer() && to.next_open_unknown) {
        to.next_open_unknown = false;
        response.mutable_error()->set_code(static_cast<uint32_t>(Errc::unknown));
        response.mutable_error()->set_message("stepped down");
    }
    if (to.drops_responses && !response.has_status() && !response.has_pong()) return;
    respond(to, conn, proto::make_message_frame(FrameType::response, stream, as_bytes(response.SerializeAsString())));
}

void FakeCluster::on_hello(FakeMember& to, io::ConnId conn, ByteView payload) {
    ++to.hellos;
    pb::Hello hello;
    ByteView message = proto::extract_message(payload);
    hello.ParseFromArray(message.data(), static_cast<int>(message.size()));
    if (hello.has_cluster_id() && ClusterId{hello.cluster_id().high(), hello.cluster_id().low()} != to.cluster) {
        pb::HelloReject reject;
        reject.set_code(pb::HelloReject::WRONG_CLUSTER);
        reject.set_message("this is another cluster");
        return respond(to, conn,
                       proto::make_message_frame(FrameType::hello_reject, 0, as_bytes(reject.SerializeAsString())));
    }
    to.run_ended[conn] = true;
    respond(to, conn, make_hello_accept(to));
}

void FakeCluster::announce_members(uint64_t id) {
    for (const auto& [conn, to] : conns_)
        if (to == id) respond(member(id), conn, make_hello_accept(member(id)));
}

Slice FakeCluster::make_hello_accept(const FakeMember& to) const {
    pb::HelloAccept accept;
    accept.set_version(proto::kProtocolVersion);
    accept.mutable_cluster_id()->set_high(to.cluster.high);
    accept.mutable_cluster_id()->set_low(to.cluster.low);
    accept.set_node_id(to.id);
    accept.set_name(to.name);
    accept.set_leader(to.leader);
    accept.set_leader_term(leader_term);
    accept.set_election_timeout_ms(election_timeout_ms);
    accept.set_record_bytes_max(to.record_bytes_max);
    accept.set_batch_bytes_max(1u << 20);
    accept.set_config_index(to.config_index);
    for (const FakeMember& other : members_) {
        bool is_listed =
            to.members.empty() || std::find(to.members.begin(), to.members.end(), other.id) != to.members.end();
        if (!is_listed) continue;
        pb::MemberInfo* info = accept.add_members();
        info->set_id(other.id);
        info->set_name(other.name);
        info->set_client(other.address);
        info->set_voter(true);
    }
    return proto::make_message_frame(FrameType::hello_accept, 0, as_bytes(accept.SerializeAsString()));
}

void FakeCluster::send_append_done(FakeMember& to, io::ConnId conn, const proto::AppendResponseItem& item) {
    if (to.responses_left == 0) return;
    --to.responses_left;
    to.last_response = item;
    std::vector<std::byte> fixed(sizeof(proto::AppendResponse) + sizeof item);
    proto::AppendResponse head{static_cast<uint32_t>(fixed.size()), 1, to.leader, 0};
    std::memcpy(fixed.data(), &head, sizeof head);
    std::memcpy(fixed.data() + sizeof head, &item, sizeof item);
    respond(to, conn, proto::make_frame(FrameType::append_response, 0, fixed));
}

void FakeCluster::on_append(FakeMember& to, io::ConnId conn, uint32_t stream, ByteView payload) {
    ++to.appends;
    if (const auto stale = to.last_response; stale && to.repeats_responses) send_append_done(to, conn, *stale);
    proto::AppendRequest append;
    if (!proto::read_fixed(payload, append)) std::abort();
    ByteView body = payload.subspan(proto::fixed_size(payload));
    bool starts_run = (append.flags & proto::kAppendResume) != 0;
    AppendCode code = to.leader == to.id ? AppendCode::committed : AppendCode::not_leader;
    if (code == AppendCode::committed && to.run_ended[conn] && !starts_run) code = AppendCode::retry;
    if (!to.scripted_codes.empty() && (starts_run || !to.run_ended[conn])) {
        code = to.scripted_codes.front();
        to.scripted_codes.erase(to.scripted_codes.begin());
    }
    if (check_header_format(append.draft) != EntryError::none || check_body(append.draft, body) != EntryError::none)
        code = AppendCode::bad_batch;
    proto::AppendResponseItem item{stream, code, 0, code == AppendCode::bad_batch ? 0u : 1u, 0};
    uint64_t end = raw(to.log->end().lsn_next);
    const bool is_condition_false = append.expect_lsn != 0 && append.expect_lsn != end;
    if (code == AppendCode::committed && is_condition_false && to.log->is_next_in_sequence(append.draft)) {
        code = AppendCode::condition_failed;
        item = {stream, code, end, 1, 0};
    }
    bool is_appended = code == AppendCode::committed || (code == AppendCode::unknown && to.commits_unknown);
    if (is_appended) {
        EntryHeader header;
        AppendCode log_code = code;
        if (append.draft.producer == 0)
            header = to.log->add(append.draft, body);
        else
            log_code = to.log->add_sequenced(append.draft, body, header, end);
        if (code == AppendCode::committed) code = log_code;
        bool is_in_log = code == AppendCode::committed || code == AppendCode::repeated;
        item = {stream, code, is_in_log ? header.lsn_first : end, header.term, header.timestamp_ms};
        serve_tails();
    }
    bool is_accepted = code == AppendCode::committed || code == AppendCode::unknown || code == AppendCode::refused ||
                       code == AppendCode::repeated || code == AppendCode::repeated_forgotten;
    bool bad = code == AppendCode::bad_batch || code == AppendCode::too_large;
    if (!bad || append.draft.producer != 0) to.run_ended[conn] = !is_accepted;
    bool depends_on_log = code >= AppendCode::fenced && code <= AppendCode::condition_failed;
    if (depends_on_log && to.refusal_delay.ns > 0) {
        queue_.emplace(now_ + to.refusal_delay, [this, id = to.id, conn, item] {
            if (conns_.contains(conn)) send_append_done(member(id), conn, item);
        });
        return;
    }
    if (to.holds_responses)
        to.held.emplace_back(conn, item);
    else
        send_append_done(to, conn, item);
}

void FakeCluster::release(uint64_t id) {
    for (const auto& [conn, item] : std::exchange(member(id).held, {})) send_append_done(member(id), conn, item);
    member(id).holds_responses = false;
}

void FakeCluster::on_tail_open(FakeMember& to, io::ConnId conn, uint32_t stream, ByteView payload) {
    ++to.tails;
    proto::TailOpen open;
    if (!proto::read_fixed(payload, open)) std::abort();
    to.tail_requests.push_back(open);
    if (proto::TailOpenWithOptions full;
        proto::read_fixed(payload, full) && (full.options & proto::kTailChargedTo) != 0)
        to.tail_accounts.emplace_back(as_text(payload.subspan(open.size)));
    if (to.tail_code) {
        const uint64_t last = raw(to.log->end().lsn_next) - 1;
        proto::TailEnd end{sizeof end, *to.tail_code, *to.tail_code == proto::TailCode::end ? last : to.tail_lsn};
        return respond(to, conn, proto::make_frame(FrameType::tail_end, stream, proto::fixed_bytes(end)));
    }
    const FakeLog& log = *to.log;
    uint64_t commit_lsn = raw(log.end().lsn_next) - 1;
    bool follow = (open.flags & proto::kTailFollow) != 0;
    size_t next = 0;
    auto at_lsn = [&](uint64_t lsn) {  // returns the entry that contains `lsn`, or the end
        size_t i = 0;
        while (i < log.entries.size() && raw(log.points[i + 1].lsn_next) <= lsn) ++i;
        return i;
    };
    switch (open.from) {
        case proto::TailFrom::lsn:
            if (open.value > commit_lsn && !follow) {
                proto::TailEnd end{sizeof end, proto::TailCode::beyond_end, commit_lsn};
                return respond(to, conn, proto::make_frame(FrameType::tail_end, stream, proto::fixed_bytes(end)));
            }
            next = at_lsn(open.value);
            break;
        case proto::TailFrom::first: next = 0; break;
        case proto::TailFrom::end: next = log.entries.size(); break;
        case proto::TailFrom::last_n: next = at_lsn(commit_lsn >= open.value ? commit_lsn - open.value + 1 : 1); break;
        case proto::TailFrom::index:
            if (open.value == 0 || open.value > log.entries.size() + 1) {
                proto::TailEnd end{sizeof end, proto::TailCode::beyond_end, commit_lsn};
                return respond(to, conn, proto::make_frame(FrameType::tail_end, stream, proto::fixed_bytes(end)));
            }
            next = open.value - 1;
            break;
        case proto::TailFrom::time_ms:
            while (next < log.entries.size() && raw(log.points[next + 1].timestamp_ms) < open.value) ++next;
            break;
    }
    size_t stop = follow ? SIZE_MAX : log.entries.size();
    to.streams.push_back({conn, stream, next, stop, static_cast<int64_t>(open.credit), commit_lsn, false});
    serve_tail(to, to.streams.back());
}

void FakeCluster::serve_tails() {
    for (FakeMember& to : members_)
        for (auto& tail : to.streams) serve_tail(to, tail);
}

void FakeCluster::serve_tail(FakeMember& to, FakeMember::Tail& tail) {
    const FakeLog& log = *to.log;
    size_t stop = std::min(tail.stop, log.entries.size());
    while (tail.credit > 0 && (tail.next < stop || !tail.announced)) {
        proto::TailData data{};
        data.size = sizeof data;
        const LogPoint& before = log.points[tail.next];
        data.prev_index = raw(before.index);
        data.prev_term = raw(before.term);
        data.prev_chain = before.chain;
        data.prev_lsn_next = raw(before.lsn_next);
        data.commit_lsn = tail.announced ? raw(log.end().lsn_next) - 1 : tail.commit_lsn;
        data.commit_index = log.entries.size();
        std::vector<std::byte> entries;
        while (tail.announced && tail.next < stop && entries.size() < to.frame_bytes_max) {
            const auto& entry = log.entries[tail.next++];
            entries.insert(entries.end(), entry.begin(), entry.end());
        }
        tail.announced = true;
        tail.credit -= std::min(tail.credit, std::ssize(entries));  // a member forgets an overdraft
        data.flags = tail.next == log.entries.size() ? proto::kTailCaughtUp : 0;
        if (to.edit_entries && !entries.empty()) to.edit_entries(entries);
        if (to.edit_tail_header) to.edit_tail_header(data);
        respond(to, tail.conn, proto::make_frame(FrameType::tail_data, tail.stream, proto::fixed_bytes(data), entries));
    }
    if (tail.next < tail.stop || tail.stop == SIZE_MAX) return;
    proto::TailEnd end{sizeof end, proto::TailCode::end, 0};
    respond(to, tail.conn, proto::make_frame(FrameType::tail_end, tail.stream, proto::fixed_bytes(end)));
    tail.stop = SIZE_MAX;
    tail.credit = 0;
}

}  // namespace raftd::fakes
