#include "daemon/requests/verify_requests.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

/// Returns true if the requested entry comes after `point`.
bool is_target_after(const pb::ChainRequest& request, const LogPoint& point) {
    return request.lsn() != 0 ? request.lsn() >= raw(point.lsn_next) : request.index() > raw(point.index);
}

}  // namespace

VerifyRequests::VerifyRequests(Context& context, Replica& replica, Clients& clients, wal::Wal& wal, LogReader& reader,
                               const Applier& applier, Scrubber& scrubber, KeyVerifier& keys)
    : context_(context),
      replica_(replica),
      clients_(clients),
      wal_(wal),
      reader_(reader),
      applier_(applier),
      scrubber_(scrubber),
      keys_(keys),
      read_slots_({.name = "chain_reads", .limit = kReadsMax, .urgent_reserve = kUrgentReserve}, context.delays()) {}

void VerifyRequests::handle_chain(const Requester& from, const pb::Request& control) {
    const pb::ChainRequest& request = control.chain();
    pb::Response response;
    pb::Chain& chain = *response.mutable_chain();
    fill(chain);
    if (fill_from_memory(request, chain)) return send_response(clients_, from, response);

    std::optional<Shares::Claim> slot = read_slots_.try_claim(from.client());
    if (!slot)
        return send_error(
            clients_, from,
            error(Errc::unavailable, "too many concurrent queries for old entries", "try again in a moment"),
            replica_.core().leader());

    reads_.emplace(++last_read_id_, ChainRead{from, std::move(*slot)});
    auto done = [this, read_id = last_read_id_, request](wal::ReadResult result) {
        // A read is also discarded if the log is truncated concurrently. Do not report that as a trim.
        if (result.code == wal::ReadCode::discarded && is_target_after(request, reader_.base()))
            result.code = wal::ReadCode::failed;
        on_read_done(read_id, Index{request.lsn() != 0 ? 0 : request.index()}, result);
    };

    // The request is for the first entry only, so the read has a size limit of one byte.
    const Index upto = std::min(context_.committed.index, replica_.core().status().durable);
    if (request.lsn() != 0)
        reader_.read_from_files({wal::ReadRequest::By::lsn, request.lsn(), 1, upto}, ReadFrom::segments_or_archives,
                                done);
    else
        reader_.read_from_files({wal::ReadRequest::By::index, request.index(), 1, Index{request.index()}},
                                ReadFrom::segments_or_archives, done);
}

/// Fills in `chain` and returns true if the request can be answered without reading a file.
bool VerifyRequests::fill_from_memory(const pb::ChainRequest& request, pb::Chain& chain) const {
    const LogPoint base = reader_.base();
    const LogPoint& committed = context_.committed;

    // A request by LSN is answered here only if the record is out of range.
    if (request.lsn() != 0) {
        chain.set_index(0);
        if (request.lsn() < raw(base.lsn_next)) chain.set_availability(pb::Chain::TRIMMED);
        if (request.lsn() >= raw(committed.lsn_next)) chain.set_availability(pb::Chain::NOT_COMMITTED);
        return chain.availability() != pb::Chain::NOT_REQUESTED;
    }

    const Index index{request.index()};
    chain.set_index(raw(index));
    if (index == Index{}) return true;
    if (index < base.index || index > committed.index) {
        chain.set_availability(index < base.index ? pb::Chain::TRIMMED : pb::Chain::NOT_COMMITTED);
        return true;
    }

    // The entry at the base is no longer in the log, but its chain and its term are known.
    if (index == base.index) {
        chain.set_availability(pb::Chain::AVAILABLE);
        chain.set_chain(base.chain);
        chain.set_term(raw(base.term));
        chain.set_lsn_first(raw(base.lsn_next));
        return true;
    }

    std::vector<Slice> slices;
    if (!reader_.read_from_memory(index, index, 1, slices)) return false;
    EntryCursor cursor(slices.front().view());
    const EntryHeader* header = cursor.next();
    if (header == nullptr) return false;
    fill_entry(chain, *header);
    return true;
}

void VerifyRequests::on_read_done(uint64_t read_id, Index index, const wal::ReadResult& result) {
    auto found = reads_.find(read_id);
    if (found == reads_.end()) return;
    const Requester from = found->second.from;
    reads_.erase(found);

    pb::Response response;
    pb::Chain& chain = *response.mutable_chain();
    fill(chain);
    chain.set_index(raw(index));
    chain.set_message(result.message);

    EntryCursor cursor(result.entries.view());
    const EntryHeader* header = result.code == wal::ReadCode::ok ? cursor.next() : nullptr;
    if (header != nullptr) {
        fill_entry(chain, *header);
    } else if (result.code == wal::ReadCode::corrupt) {
        chain.set_availability(pb::Chain::CORRUPT);
        chain.set_file(file_of(index));
    } else {
        chain.set_availability(result.code == wal::ReadCode::discarded ? pb::Chain::TRIMMED : pb::Chain::UNREADABLE);
    }
    send_response(clients_, from, response);
}

void VerifyRequests::fill(pb::Chain& chain) const {
    const LogPoint base = reader_.base();
    const LogPoint& committed = context_.committed;
    chain.set_base_index(raw(base.index));
    chain.set_base_chain(base.chain);
    chain.set_commit_index(raw(committed.index));
    chain.set_commit_lsn(raw(committed.lsn_next) - 1);
}

void VerifyRequests::fill_entry(pb::Chain& chain, const EntryHeader& header) const {
    chain.set_availability(pb::Chain::AVAILABLE);
    chain.set_index(header.index);
    chain.set_chain(header.chain);
    chain.set_term(header.term);
    chain.set_lsn_first(header.lsn_first);
    chain.set_records(header.record_count);
    chain.set_body_checksum(header.body_checksum);
    chain.set_file(file_of(Index{header.index}));
}

/// Returns the relative path of the file that contains entry `index`. Prefers the archive, which outlives the
/// segment.
std::string VerifyRequests::file_of(Index index) const {
    if (const auto* archive = snapshot::find_archive(reader_.archives(), index)) return "snapshot/" + archive->name();
    return context_.relative_path(wal_.path_of_entry(index));
}

void VerifyRequests::handle_verify(const Requester& from, const pb::Request& control) {
    const pb::VerifyRequest& request = control.verify();
    if (request.run() == 0)
        return send_error(clients_, from, error(Errc::bad_input, "a verification request requires a run number"));
    // A requested run may replace the background run, but not the run of another request.
    const bool is_reading_log = scrubber_.is_running() && !scrubber_.is_background_run();
    const bool has_other_key_run = keys_.is_running() && keys_.run() != request.run();
    if ((is_reading_log && scrubber_.report().run != request.run()) || has_other_key_run)
        return send_error(clients_, from,
                          error(Errc::conflict, "another verification is running on this member",
                                "run raftctl verify --deep again after it finishes"));

    // The client polls by repeating its request, so a known run number starts nothing.
    if (scrubber_.report().run != request.run())
        scrubber_.begin_verify(request.run(), Lsn{request.from_lsn()}, replica_.core().status().durable);

    // The key index goes last. Its reads of the log start repairs, which would hide corruption from the scrubber.
    const Scrubber::Report& report = scrubber_.report();
    if (report.done && keys_.run() != request.run()) keys_.begin(request.run(), Lsn{request.from_lsn()});

    pb::Response response;
    pb::VerifyProgress& verified = *response.mutable_verify_progress();
    verified.set_run(report.run);
    verified.set_done(report.done);
    verified.set_entries(report.entries);
    verified.set_entries_total(report.entries_total);
    verified.set_bytes(report.bytes);
    verified.set_upto(raw(report.upto));
    verified.set_archives(report.archives);

    for (const Scrubber::Corruption& corruption : report.corruptions) {
        pb::Corruption& to = *verified.add_corruptions();
        to.set_file(corruption.file);
        to.set_message(corruption.message);
        to.set_first(raw(corruption.first));
        to.set_last(raw(corruption.last));
        to.set_lsn(raw(corruption.lsn));
    }

    if (keys_.run() == request.run()) add_key_index(verified);

    verified.set_state_index(raw(report.state_index));
    verified.set_state_digest(report.state_digest);
    if (const std::optional<uint64_t> digest = verified.done() ? applier_.state_digest() : std::nullopt) {
        verified.set_applied_index(raw(applier_.state().applied()));
        verified.set_applied_digest(*digest);
    }
    send_response(clients_, from, response);
}

void VerifyRequests::add_key_index(pb::VerifyProgress& verified) const {
    // The client gives up if the number of entries stands still.
    verified.set_entries(verified.entries() + keys_.steps());
    verified.set_entries_total(verified.entries_total() + keys_.steps());
    if (keys_.is_running()) verified.set_done(false);

    for (const KeyVerifier::Corruption& corruption : keys_.corruptions()) {
        pb::Corruption& to = *verified.add_corruptions();
        to.set_file(corruption.file);
        to.set_message(corruption.message + "; the member rebuilds this part of its key index");
        to.set_first(raw(corruption.range.first()));
        to.set_last(raw(corruption.range.last()));
        to.set_lsn(raw(corruption.range.before.lsn_next));
    }
}

}  // namespace raftd::daemon
