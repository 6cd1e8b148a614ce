#include "cli/files/cluster_source.h"

#include <algorithm>

#include "snapshot/incoming.h"
#include "snapshot/restored_state.h"
#include "wal/offline.h"

namespace raftd::cli {
namespace {

constexpr uint64_t kReadBytes = 8u << 20;

Result<wal::LogWalk> walk_log(io::Files& files, const snapshot::DataDir& dir) {
    wal::Options options;
    options.dir = dir.path + "/wal";
    options.cluster_id = dir.identity.cluster_id;
    options.incarnation = dir.identity.incarnation;
    options.base = dir.base;
    options.durable_end = dir.boots.durable_end;
    options.was_installing = snapshot::is_installing(files, dir.path);
    options.can_lose_end = true;
    options.holes = true;  // reading them fails, but the records before them can still be recovered
    return wal::LogWalk::open(files, options);
}

/// The newest configuration, and the highest id of all that ever were.
Result<void> take_members(const wal::Recovered& log, Source& into) {
    into.config = snapshot::configuration_at(into.dir.current, into.dir.base.index);
    NodeId highest = into.dir.identity.id;
    auto note = [&](const snapshot::Configuration& config) {
        for (const auto& [id, info] : config.infos) highest = std::max(highest, id);
    };
    note(into.config);
    for (const auto& found : log.configs) {
        auto config = snapshot::decode_configuration(found.index, found.body);
        if (!config)
            return error(Errc::damaged, into.dir.path + ": the membership entry " +
                                            std::to_string(raw(found.index)) + " can't be read");
        note(*config);
        if (config->index >= into.config.index) into.config = std::move(*config);
    }
    into.next_id = highest + 1;
    return {};
}

Result<void> check_belongs(const Source& member) {
    if (member.config.infos.contains(member.dir.identity.id)) return {};
    return error(Errc::conflict,
                 member.dir.path + ": " + member.dir.identity.name +
                     " was removed from its cluster by entry " + std::to_string(raw(member.config.index)) +
                     ", so its log may end before the others'",
                 "take the data directory of a member that belonged to the cluster to the end");
}

Result<Source> read_log(io::Files& files, snapshot::DataDir dir) {
    Source member;
    member.dir = std::move(dir);
    member.has_log = true;
    member.first_lsn = member.dir.base.lsn_next;
    const auto note_loss = [&](const std::string& loss) {
        if (!loss.empty())
            member.notes.push_back(loss +
                                   "; the new cluster will lack any later records and will reuse their LSNs");
    };
    const auto walk = walk_log(files, member.dir);
    if (!walk && walk.error().code == Errc::not_found) {  // only the snapshot is left
        member.last = member.dir.base;
        note_loss(walk.error().what);
        TRY_VOID(take_members(wal::Recovered{}, member));
        return member;
    }
    if (!walk) return walk.error();
    member.last = walk->found().last;
    member.notes = walk->notes();
    note_loss(walk->found().lost_end);
    TRY_VOID(take_members(walk->found(), member));
    return member;
}

/// What archives and state say of ids and records.
Result<void> take_saved(snapshot::Saved saved, Source& into) {
    TRY(first, snapshot::first_lsn(saved));
    TRY(lowest, snapshot::next_id(saved));
    into.first_lsn = std::max(first, saved.snapshot().begin().lsn_next);  // a trim after S frees archives too
    into.next_id = std::max(into.next_id, lowest);
    into.saved = std::move(saved);
    return {};
}

}  // namespace

Result<Source> open_save(io::Files& files, const std::string& path) {
    TRY(saved, snapshot::Saved::open(files, path));
    Source source;
    source.dir.manifest = saved.genesis();
    source.last = saved.snapshot().at;
    source.config.membership = saved.snapshot().configs.back().membership;
    TRY_VOID(take_saved(std::move(saved), source));
    return source;
}

Result<Source> open_member(io::Files& files, const std::string& data_dir) {
    TRY(dir, snapshot::inspect(files, data_dir));
    if (dir.manifest.restored() && !dir.current.snapshot)
        return error(Errc::conflict, data_dir + ": it never received the restored data, so it has no log",
                     "take the data directory of a member that had caught up");
    TRY(member, read_log(files, std::move(dir)));
    TRY_VOID(check_belongs(member));
    if (!member.dir.current.snapshot) return member;
    TRY(saved, snapshot::Saved::open_folder(files, data_dir + "/snapshot"));
    TRY_VOID(take_saved(std::move(saved), member));
    return member;
}

Result<void> for_each_part(io::Files& files, const Source& source,
                           const std::function<Result<void>(ByteView entries)>& take) {
    if (!source.has_log || source.last.index == source.dir.base.index) return {};
    TRY(walk, walk_log(files, source.dir));
    walk.seek(source.dir.base.index);  // archives have all that comes before
    walk.end_with(source.last.index);
    for (Lsn next = source.dir.base.lsn_next;;) {
        Result<Slice> entries = walk.next(kReadBytes);
        if (!entries && entries.error().code == Errc::damaged && next > source.first_lsn)
            return wrap_error(entries.error(), Errc::damaged, entries.error().what,
                              "use another survivor, or add --to " + std::to_string(raw(next) - 1) +
                                  " to keep only the records before the corruption");
        if (!entries) return entries.error();
        if (entries->empty()) return {};
        TRY_VOID(take(entries->view()));
        EntryCursor cursor(entries->view());
        while (const EntryHeader* header = cursor.next()) next = point_after(*header).lsn_next;
    }
}

void ignore_log_after(io::Files& files, Source& source, Lsn lsn) {
    std::optional<LogPoint> end;
    if (source.has_log && lsn < source.dir.base.lsn_next) end = source.dir.base;
    // If this fails before it reaches `lsn`, verify() reports the error.
    const Result<void> read = for_each_part(files, source, [&](ByteView entries) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next())
            if (!end && point_after(*header).lsn_next > lsn) end = point_after(*header);
        return Result<void>();
    });
    if (!read && end) source.last = *end;
}

Result<void> verify(io::Files& files, const Source& source,
                    const std::function<bool(size_t archive)>& go_on) {
    if (source.saved) TRY_VOID(source.saved->verify(go_on));
    return for_each_part(files, source, [](ByteView) { return Result<void>(); });
}

Result<void> cut_back(io::Files& files, Source& source, const snapshot::RestoreUpto& upto) {
    if (source.has_log && source.saved) {
        // The first record alone doesn't tell: an archive may have been kept only for a checkpoint.
        if (source.saved->released())
            return error(Errc::conflict,
                         source.dir.path +
                             ": a trim since its last snapshot removed archives, which a log that ends "
                             "earlier wouldn't know",
                         "restore all of it, start it, and restore a backup of that with --to");
    }
    std::optional<LogPoint> kept;
    TRY_VOID(for_each_part(files, source, [&](ByteView entries) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next())
            if (snapshot::keeps(upto, *header)) kept = point_after(*header);
        return Result<void>();
    }));
    const bool beyond = upto.by == snapshot::RestoreUpto::By::lsn && upto.value >= raw(source.last.lsn_next);
    if (kept && !beyond) {
        source.last = *kept;
        return {};
    }
    if (kept || !source.saved)
        return error(Errc::not_found, "no whole batch ends there; the last record is " +
                                          std::to_string(raw(source.last.lsn_next) - 1));
    TRY(cut, snapshot::find_cut(*source.saved, upto));
    source.cut = cut;
    source.last = cut.at;
    source.has_log = false;
    return {};
}

}  // namespace raftd::cli
