#include "daemon/peers/fault_injector.h"

#include <algorithm>

namespace raftd::daemon {

const char* text_of(FaultKind kind) {
    switch (kind) {
        case FaultKind::disconnect: return "disconnect";
        case FaultKind::drop: return "drop";
        case FaultKind::delay: return "delay";
        case FaultKind::duplicate: return "duplicate";
    }
    return "?";
}

uint64_t FaultInjector::Message::bytes() const {
    uint64_t sum = frame ? frame->bytes.size() : 0;
    for (const Slice& slice : slices) sum += slice.size();
    return sum;
}

const FaultInjector::Channel& FaultInjector::channel(NodeId peer, Direction direction) const {
    auto found = channels_.find({peer, direction});
    return found != channels_.end() ? found->second : defaults_[static_cast<size_t>(direction)];
}

/// Returns the channel for `peer`, creating it as a copy of the defaults. Peer 0 selects the defaults.
FaultInjector::Channel& FaultInjector::channel(NodeId peer, Direction direction) {
    Channel& defaults = defaults_[static_cast<size_t>(direction)];
    return peer == NodeId{} ? defaults : channels_.try_emplace({peer, direction}, defaults).first->second;
}

void FaultInjector::set(FaultKind kind, NodeId peer, Direction direction, const Fault& fault, Instant now) {
    channel(peer, direction).fault(kind) = fault;
    // Peers with a channel of their own no longer use the defaults, so a fault for all peers is set there too.
    for (auto& [key, target] : channels_) {
        if (key.second != direction || (peer != NodeId{} && key.first != peer)) continue;
        target.fault(kind) = fault;
        if (kind == FaultKind::delay || kind == FaultKind::disconnect) release(target, now);
    }
    refresh(now);
}

void FaultInjector::clear(FaultKind kind, NodeId peer, Direction direction, Instant now) {
    set(kind, peer, direction, {}, now);
}

void FaultInjector::clear_all(Instant now) {
    defaults_ = {};
    for (auto& [key, target] : channels_) {
        target.faults = {};
        release(target, now);
    }
    refresh(now);
}

/// Makes all held messages due immediately. They are still delivered before any newer message.
void FaultInjector::release(Channel& channel, Instant now) {
    for (HeldMessage& held : channel.held) held.due = std::min(held.due, now);
}

bool FaultInjector::is_partitioned(NodeId peer, Instant now) const {
    return channel(peer, Direction::outbound).fault(FaultKind::disconnect).until > now ||
           channel(peer, Direction::inbound).fault(FaultKind::disconnect).until > now;
}

bool FaultInjector::triggers(const Fault& fault, Instant now) {
    return fault.until > now && random_.below(1'000'000) < fault.per_million;
}

bool FaultInjector::filter(Message message, Instant now) {
    Channel& channel = this->channel(message.peer, message.direction);
    if (channel.fault(FaultKind::disconnect).until > now || triggers(channel.fault(FaultKind::drop), now)) {
        ++counts_.lost;
        return false;
    }

    bool duplicated = triggers(channel.fault(FaultKind::duplicate), now);
    counts_.doubled += duplicated;
    const Fault& delay = channel.fault(FaultKind::delay);
    bool delayed = delay.until > now;
    counts_.late += delayed;

    // A message must not overtake those that are held. If it passes, only its duplicate is held.
    bool passes = !delayed && channel.held.empty();
    if (passes && !duplicated) return true;

    Instant due = delayed ? now + delay.delay : now;
    if (!channel.held.empty()) due = std::max(due, channel.held.back().due);  // preserve the order within a connection
    if (duplicated && !passes) hold(channel, message, due);
    hold(channel, std::move(message), due);
    return passes;
}

void FaultInjector::hold(Channel& channel, Message message, Instant due) {
    uint64_t bytes = message.bytes();
    if (held_messages_ >= kHeldMessagesMax || held_bytes_ + bytes > kHeldBytesMax) {
        ++counts_.lost;
        ++counts_.overflowed;
        return;
    }
    ++held_messages_;
    held_bytes_ += bytes;
    channel.held.push_back({due, std::move(message)});
}

std::optional<FaultInjector::Message> FaultInjector::take_due(Instant now) {
    for (auto& [key, channel] : channels_) {
        if (channel.held.empty() || channel.held.front().due > now) continue;
        Message message = std::move(channel.held.front().message);
        channel.held.pop_front();
        --held_messages_;
        held_bytes_ -= message.bytes();
        return message;
    }
    refresh(now);
    return std::nullopt;
}

void FaultInjector::on_link_down(NodeId peer) {
    for (Direction direction : {Direction::outbound, Direction::inbound}) {
        auto found = channels_.find({peer, direction});
        if (found == channels_.end()) continue;
        for (const HeldMessage& held : found->second.held) {
            --held_messages_;
            held_bytes_ -= held.message.bytes();
            ++counts_.lost;
        }
        found->second.held.clear();
    }
}

Instant FaultInjector::deadline() const {
    Instant at = kNever;
    if (!active_) return at;

    auto visit = [&](const Channel& channel) {
        for (const Fault& fault : channel.faults)
            if (fault.until != Instant{}) at = std::min(at, fault.until);
        if (!channel.held.empty()) at = std::min(at, channel.held.front().due);
    };
    for (const Channel& channel : defaults_) visit(channel);
    for (const auto& [key, channel] : channels_) visit(channel);
    return at;
}

bool FaultInjector::tick(Instant now) {
    bool any_expired = false;

    auto visit = [&](Channel& channel) {
        bool expired = false;
        for (Fault& fault : channel.faults) {
            if (fault.until == Instant{} || fault.until > now) continue;
            fault = {};
            expired = true;
        }
        if (expired) release(channel, now);
        any_expired |= expired;
    };

    for (Channel& channel : defaults_) visit(channel);
    for (auto& [key, channel] : channels_) visit(channel);
    refresh(now);
    return any_expired;
}

/// Recomputes active_, and discards the per-peer channels if no faults or held messages remain.
void FaultInjector::refresh(Instant now) {
    auto is_idle = [now](const Channel& channel) {
        return channel.held.empty() && std::all_of(channel.faults.begin(), channel.faults.end(),
                                                   [now](const Fault& fault) { return fault.until <= now; });
    };
    active_ = !is_idle(defaults_[0]) || !is_idle(defaults_[1]) ||
              std::any_of(channels_.begin(), channels_.end(), [&](const auto& item) { return !is_idle(item.second); });
    if (!active_) channels_.clear();
}

std::vector<FaultInjector::ActiveFault> FaultInjector::active_faults(Instant now) const {
    std::vector<ActiveFault> result;
    for (size_t kind = 0; kind < kFaultKinds; ++kind)
        for (Direction direction : {Direction::outbound, Direction::inbound}) {
            const Fault& shared = defaults_[static_cast<size_t>(direction)].faults[kind];
            size_t shared_at = result.size();
            if (shared.until > now) result.push_back({static_cast<FaultKind>(kind), direction, NodeId{}, shared});
            for (const auto& [key, channel] : channels_) {
                const Fault& fault = channel.faults[kind];
                // A peer is listed only if it differs from the default: with its own fault, or as an exception.
                bool differs = fault.until != shared.until || fault.per_million != shared.per_million ||
                               fault.delay != shared.delay;
                if (key.second != direction || !differs) continue;
                if (fault.until > now)
                    result.push_back({static_cast<FaultKind>(kind), direction, key.first, fault});
                else if (shared.until > now)
                    result[shared_at].except.push_back(key.first);
            }
        }
    return result;
}

}  // namespace raftd::daemon
