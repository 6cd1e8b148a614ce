#include "daemon/storage/snapshot_files.h"

#include <cerrno>

#include "base/check.h"
#include "base/layout.h"
#include "snapshot/archive_reader.h"
#include "snapshot/file_names.h"
#include "wal/create.h"
#include "wal/segment_file.h"

namespace raftd::daemon {
namespace {

using snapshot::ArchiveInfo;

constexpr size_t kStraysMax = 256;  // limits the work per turn; the next search finds the remaining files
constexpr uint64_t kCurrentBytesMax = 1024;

/// Returns the name that the file has when it is complete.
std::string final_name_of(const std::string& name) {
    return name.ends_with(".part") ? std::string(snapshot::strip_partial_suffix(name)) : name;
}

/// Deletes files. Errors are ignored, because a leftover file only wastes space until the next startup.
void remove_files(io::Files& files, const std::string& dir, const std::list<std::string>& names) {
    for (const std::string& name : names) (void)files.remove(dir + "/" + name);
}

/// Replaces `manifest` with a copy that has the file sizes of `repaired`. Performs no I/O.
struct ResizeJob {
    SharedManifest manifest;
    std::vector<snapshot::ArchiveInfo> repaired;

    void run(io::Files&) noexcept {
        snapshot::SnapshotManifest next = *manifest;
        for (const snapshot::ArchiveInfo& file : repaired)
            for (std::vector<ArchiveInfo>* list : {&next.kept, &next.archives}) {
                const ArchiveInfo* listed = snapshot::find_archive(*list, file.first());
                if (listed != nullptr && *listed == file)
                    (*list)[static_cast<size_t>(listed - list->data())].file_bytes = file.file_bytes;
            }
        manifest = share_manifest(std::move(next));
    }
};

/// Removes `temp_names` from the directory, and lists the remaining files with records that are not part of `current`.
struct FindStraysJob {
    std::string dir;
    SharedManifest current;
    std::vector<std::string> temp_names{};
    Result<SnapshotFiles::Strays> result = SnapshotFiles::Strays{};

    void run(io::Files& files) noexcept { result = list(files); }
    Result<SnapshotFiles::Strays> list(io::Files& files) const {
        for (const std::string& name : temp_names) TRY_VOID(remove_temporary_file(files, dir + "/" + name));

        SnapshotFiles::Strays strays;
        int err = 0;
        for (std::string& name : files.list(dir, err)) {
            const std::string file = final_name_of(name);
            if (!snapshot::is_archive_name(file) || current->needs_file(file)) continue;
            strays.is_truncated = strays.names.size() == kStraysMax;
            if (strays.is_truncated) break;
            strays.names.push_back(std::move(name));
        }

        // The sync makes earlier removals durable, so that a file that is absent from the list cannot return after a
        // crash.
        if (err == 0) err = files.sync_dir(dir).error;
        if (err != 0) return wal::io_error(dir, "list", err);
        return strays;
    }
};

}  // namespace

/// Publishes a manifest, and then deletes the files that it omits and the obsolete files.
struct SnapshotFiles::PublishJob {
    std::string dir;
    std::shared_ptr<const ManifestChange> change;
    std::string base_name;  // the file name of the current manifest
    bool is_disk_full = false;
    NeededFiles needed;
    ObsoleteFiles obsolete;  // the job leaves the files that must wait, which after a failure are all of them

    Result<void> result;
    SharedManifest published;  // the complete manifest, if the job succeeded
    bool has_deleted_first = false;

    void run(io::Files& files) noexcept {
        result = publish(files);
        if (!result) return;

        // Durable: no manifest that can become current has the dropped files.
        needed.current = published;
        needed.maybe_live.clear();
        if (change->is_new_snapshot()) needed.staged.clear();
        remove_files(files, dir, obsolete.take_deletable(needed, list_dropped()));
    }
    Result<void> publish(io::Files& files) {
        TRY(next, build());
        if (change->adopted) {
            TRY_VOID(check_adopted(files));
            snapshot::update_archive_sizes(files, dir, next);  // the source's sizes may differ
        }

        Result<void> outcome = write(files, next);
        if (!outcome && is_disk_full) {
            // Without any free space, only dead files can make room for the manifest. If the member crashes now, it
            // drops them again, unread, when it applies the trim or the plan.
            for (const std::string& name : list_dead())
                if (!needed.is_pinned(name)) has_deleted_first |= files.remove(dir + "/" + name).error == 0;
            outcome = write(files, next);
        }

        if (outcome) published = share_manifest(std::move(next));
        return outcome;
    }
    Result<snapshot::SnapshotManifest> build() const {
        snapshot::SnapshotManifest next = change->next;
        if (change->base) next.kept = change->adopted ? *change->adopted : change->base->kept;
        next.archives.reserve(change->archive_count() - change->trimmed_count);
        for (size_t i = change->trimmed_count; i < change->archive_count(); ++i)
            next.archives.push_back(change->archive_at(i));

        if (!change->cleaned) return next;
        if (!snapshot::apply_replacements(next, change->cleaned->replacements))
            return error(Errc::conflict, "the snapshot no longer has a file that was cleaned");
        if (!change->cleaned->finishes_round) return next;
        next.cleaning.finished = change->cleaned->plan->round;
        next.cleaning.digest = snapshot::digest_of(next.kept);
        return next;
    }
    /// Makes `next` current. If that fails after the rename, or if that is unknown, protects the new files of `next`.
    Result<void> write(io::Files& files, const snapshot::SnapshotManifest& next) {
        const Result<void> outcome = snapshot::publish(files, dir, next);
        if (outcome) return outcome;

        std::string line;
        const bool is_known = io::read_file(files, layout::current_file(dir), kCurrentBytesMax, line).error == 0;
        if (is_known && !line.starts_with(next.name() + " ")) return outcome;
        needed.maybe_live.insert({next.name(), next.state.name});
        for (size_t i = 0; i < next.file_count(); ++i)
            if (std::string name = next.file(i).name(); !needed.is_live(name))
                needed.maybe_live.insert(std::move(name));
        return outcome;
    }
    /// Verifies the checksums of the adopted files, which may have been waiting for a long time. A corrupt file becomes
    /// obsolete, so that it is fetched again.
    Result<void> check_adopted(io::Files& files) {
        for (const ArchiveInfo& file : *change->adopted) {
            if (needed.is_live(file.name())) continue;
            const Result<void> intact = check_frames(files, file);
            if (!intact) obsolete.suspects.push_back(file.name());
            TRY_VOID(intact);
        }
        return {};
    }
    Result<void> check_frames(io::Files& files, const ArchiveInfo& file) const {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, file));
        for (size_t frame = 0; frame < reader.frames().size(); ++frame) TRY_VOID(reader.read_compressed_frame(frame));
        TRY_VOID(reader.verify_topic_rows());
        return {};
    }
    std::list<std::string> list_trimmed() const {
        std::list<std::string> names;
        for (size_t i = 0; i < change->trimmed_count; ++i) names.push_back(change->archive_at(i).name());
        return names;
    }
    /// Returns the omitted files in which the floors alone leave no live record.
    std::list<std::string> list_dead() const {
        if (!change->cleaned) return list_trimmed();
        std::list<std::string> names;
        const auto can_be_live = [this](const ArchiveInfo& file) {
            return std::ranges::any_of(change->cleaned->plan->rows, [&](const state::PlanRow& row) {
                return row.floor().can_be_live_in(file.before.lsn_next, file.end.lsn_next);
            });
        };
        for (const snapshot::Replacement& replacement : change->cleaned->replacements)
            for (const ArchiveInfo& source : replacement.sources)
                if (!replacement.file && !can_be_live(source)) names.push_back(source.name());
        return names;
    }
    /// Returns all files that the next manifest omits, and possibly some that it lists.
    std::list<std::string> list_dropped() const {
        std::list<std::string> names = list_trimmed();
        if (!change->base) return names;
        names.insert(names.end(), {base_name, change->base->state.name});
        if (change->adopted)
            for (const ArchiveInfo& file : change->base->kept) names.push_back(file.name());
        if (!change->cleaned) return names;
        for (const snapshot::Replacement& replacement : change->cleaned->replacements)
            for (const ArchiveInfo& source : replacement.sources) names.push_back(source.name());
        return names;
    }
};

Result<void> remove_temporary_file(io::Files& files, const std::string& path) {
    const std::string_view name = std::string_view(path).substr(path.rfind('/') + 1);
    CHECK(name.ends_with(".tmp") || name.ends_with(".part") || wal::is_temp_segment_name(name));
    const int err = files.remove(path).error;
    return err == 0 || err == ENOENT ? Result<void>() : wal::io_error(path, "remove", err);
}

SnapshotFiles::SnapshotFiles(Context& context, LogReader& reader, const state::State& state,
                             const TransferPin& transfer_pin)
    : Component(context), reader_(reader), state_(state), transfer_pin_(transfer_pin) {
    reader_.is_live_file = [this](const std::string& name) { return is_live_file(name); };
    if (context.dir.current.snapshot) set_current(share_manifest(*context.dir.current.snapshot));
    current_name_ = context.dir.current.name;
}

void SnapshotFiles::set_current(SharedManifest manifest) {
    current_ = std::move(manifest);
    current_name_ = current_->name();
    next_revision_ = 0;
    has_deleted_first_ = false;
    if (!maybe_live_.empty()) request_garbage_collection();
    maybe_live_.clear();
    reader_.set_files(current_);
}

bool SnapshotFiles::is_live_file(const std::string& name) const {
    if (!current_ || !current_->needs_file(name)) return false;
    // While a manifest is being published, its job may already have deleted the files that it omits.
    if (!change_) return true;
    if (const ArchiveInfo* file = current_->find_file(name)) return !change_->removes(*file);
    return name == change_->next.state.name;
}

/// Returns true if the file `name` belongs to the current snapshot or may be part of an upcoming one.
bool SnapshotFiles::is_in_use(const std::string& name) const {
    if (current_ && current_->needs_file(name)) return true;
    if (is_planned(name, current_, staged_)) return true;
    return std::ranges::any_of(writers_, [&](const Writer* writer) { return writer->is_writing(name); });
}

SnapshotFiles::Pin& SnapshotFiles::Pin::operator=(Pin other) noexcept {
    std::swap(owner_, other.owner_);
    std::swap(id_, other.id_);
    return *this;
}

SnapshotFiles::Pin::~Pin() {
    if (owner_ == nullptr) return;
    const bool was_held = owner_->pinned_.erase(id_) != 0;  // false if the pin was revoked
    if (was_held) owner_->request_garbage_collection();
}

SnapshotFiles::Pin SnapshotFiles::add_pin(Pinned pinned) {
    ++last_pin_id_;
    pinned_[last_pin_id_] = std::move(pinned);
    return Pin(*this, last_pin_id_);
}

std::optional<SnapshotFiles::Pin> SnapshotFiles::pin() {
    // A backup needs a manifest that is not about to change, and whose file sizes are right.
    if (!current_ || is_replacing_manifest() || !resized_.empty()) return std::nullopt;
    return add_pin({current_});
}

std::optional<snapshot::StateFileInfo> SnapshotFiles::pin_transfer(Pin& pin, const std::string& name) {
    const auto has_file = [&](const snapshot::SnapshotManifest& manifest) {
        return manifest.state.name == name || (state_.has_plan() && manifest.find_file(name) != nullptr);
    };

    // Move the pin to the current snapshot unless it has the file already. Without a plan, only the state file is
    // pinned.
    if (const auto it = pinned_.find(pin.id_); it == pinned_.end() || !has_file(*it->second.manifest)) {
        if (!current_ || !has_file(*current_)) return std::nullopt;
        snapshot::SnapshotManifest state_only;
        state_only.state = current_->state;
        const SharedManifest files = state_.has_plan() ? current_ : share_manifest(std::move(state_only));
        pin = add_pin({.manifest = files, .is_transfer = true});
    }

    const snapshot::StateFileInfo& state = pinned_.at(pin.id_).manifest->state;
    return state.name == name ? std::optional(state) : std::nullopt;
}

void SnapshotFiles::revoke_idle_transfer_pins() {
    if (!transfer_pin_.is_held(context_.now)) revoke_transfer_pins();
}

void SnapshotFiles::revoke_transfer_pins() {
    const size_t revoked = std::erase_if(
        pinned_, [this](const auto& item) { return item.second.is_transfer && item.second.manifest != current_; });
    if (revoked != 0) request_garbage_collection();
}

void SnapshotFiles::begin_round() {
    CHECK(!is_busy() && !is_cleaning_);
    is_cleaning_ = true;
}

void SnapshotFiles::begin_step() {
    CHECK(!is_busy() && is_cleaning_);
    activity_ = Activity::cleaning;
}

void SnapshotFiles::end_step() {
    CHECK(activity_ == Activity::cleaning);
    activity_ = Activity::idle;
}

void SnapshotFiles::end_round(std::list<std::string> unpublished) {
    CHECK(is_cleaning_);
    is_cleaning_ = false;
    delete_if_unused(std::move(unpublished));
}

void SnapshotFiles::publish(ManifestChange change, std::function<void(const Result<void>&)> done) {
    CHECK(!is_busy());
    CHECK(change.base == current_);
    CHECK_IMPLIES(current_ != nullptr, current_->at.index <= change.next.at.index);
    CHECK_EQ(change.appended.size(), change.is_new_snapshot() ? staged_.size() : size_t{0});
    // A snapshot ends with an archive.
    CHECK_LT(change.trimmed_count, change.archive_count());
    CHECK_EQ(change.archive_at(change.archive_count() - 1).last(), change.next.at.index);
    // An older plan would expect records that are gone.
    CHECK_IMPLIES(change.cleaned.has_value(), change.cleaned->plan->round >= current_->cleaning.started);

    // A revision needs a name that neither the current manifest nor a failed attempt has used.
    change.next.revision = std::max(next_revision_, change.is_new_snapshot() ? 0 : current_->revision + 1);
    change_ = std::make_shared<const ManifestChange>(std::move(change));

    auto job = std::make_unique<PublishJob>();
    job->dir = dir();
    job->change = change_;
    job->base_name = current_name_;
    // On a full disk, the job may delete dead files before it writes the manifest, but only for a revision that drops
    // files.
    const bool lacks_reserve = context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_reserve;
    job->is_disk_full = lacks_reserve && !change_->is_new_snapshot() && !change_->adopted;
    job->needed = needed_files();

    // Collect garbage as well. The exceptions are an adoption, whose files may have been reported as unused, and the
    // cleaner's revisions, which can run while an archive is being written again.
    if (!change_->adopted && !change_->cleaned) job->obsolete = take_obsolete();

    activity_ = Activity::publishing;
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job),
                                 [this, notify = std::move(done)](std::unique_ptr<PublishJob> finished) {
                                     on_publish_done(*finished);
                                     notify(finished->result);
                                 });
}

void SnapshotFiles::on_publish_done(PublishJob& job) {
    CHECK(activity_ == Activity::publishing);
    activity_ = Activity::idle;
    change_.reset();
    obsolete_.splice(job.obsolete);

    if (!job.result) {
        // The manifest may have become current even though the directory sync failed, so the next attempt
        // must use another name.
        next_revision_ = job.change->next.revision + 1;
        obsolete_.superseded.push_back(job.change->next.name());
        maybe_live_ = std::move(job.needed.maybe_live);
        has_deleted_first_ |= job.has_deleted_first;
        return;
    }

    if (job.change->is_new_snapshot()) staged_.clear();
    if (job.change->adopted) ++replacement_count_;
    if (!obsolete_.suspects.empty()) request_garbage_collection();
    set_current(std::move(job.published));
}

void SnapshotFiles::on_installed(SharedManifest manifest) {
    CHECK(!is_busy());
    if (current_) {  // the installer reports these too, unless it cannot list the directory
        discard(current_->state.name);
        discard(current_name_);
        obsolete_.replaced.push_back(current_);
    }

    // The installed snapshot replaces the staged archives up to its end.
    const auto later = std::ranges::upper_bound(staged_, manifest->at.index, {}, &ArchiveInfo::last);
    for (const ArchiveInfo& covered : std::span(staged_.begin(), later)) discard(covered.name());
    staged_.erase(staged_.begin(), later);

    ++replacement_count_;
    set_current(std::move(manifest));
}

// The manifest on disk keeps the old size. snapshot::update_archive_sizes() corrects it at startup.
void SnapshotFiles::on_archive_repaired(const snapshot::ArchiveInfo& archive) {
    if (!current_) return;
    ++repair_count_;
    const snapshot::ArchiveInfo* listed = current_->find_file(archive.name());
    const bool has_same_size = listed != nullptr && listed->file_bytes == archive.file_bytes;
    // A manifest that is being built, or an earlier note, may have another size, so the size is noted in those cases
    // too.
    if (!has_same_size || is_replacing_manifest() || !resized_.empty()) resized_.push_back(archive);
}

void SnapshotFiles::update_sizes() {
    CHECK(!is_busy());
    if (resized_.empty()) return;
    activity_ = Activity::resizing;
    auto job = std::make_unique<ResizeJob>(ResizeJob{current_, std::exchange(resized_, {})});
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job), [this](std::unique_ptr<ResizeJob> done) {
        activity_ = Activity::idle;
        current_ = std::move(done->manifest);
        reader_.set_files(current_);
    });
}

void SnapshotFiles::discard(std::string name) {
    obsolete_.superseded.push_back(std::move(name));
    request_garbage_collection();
}

void SnapshotFiles::delete_if_unused(std::list<std::string> names) {
    obsolete_.suspects.splice(obsolete_.suspects.end(), names);
    request_garbage_collection();
}

NeededFiles SnapshotFiles::needed_files() const {
    NeededFiles needed{current_, {}, staged_, maybe_live_, is_cleaning_};
    for (const auto& [id, pinned] : pinned_) needed.pinned.push_back(pinned.manifest);
    return needed;
}

ObsoleteFiles SnapshotFiles::take_obsolete() {
    is_garbage_collection_due_ = false;
    return std::exchange(obsolete_, {});
}

std::optional<SnapshotFiles::GarbageCollection> SnapshotFiles::begin_garbage_collection() {
    if (!is_garbage_collection_due_ || is_busy()) return std::nullopt;
    GarbageCollection collection;
    collection.obsolete_ = take_obsolete();
    if (collection.obsolete_.empty()) return std::nullopt;

    collection.dir_ = dir();
    collection.needed_ = needed_files();
    activity_ = Activity::collecting;
    return collection;
}

void SnapshotFiles::GarbageCollection::run(io::Files& files) {
    remove_files(files, dir_, obsolete_.take_deletable(needed_, {}));
}

void SnapshotFiles::end_garbage_collection(GarbageCollection& collection) {
    CHECK(activity_ == Activity::collecting);
    activity_ = Activity::idle;
    obsolete_.splice(collection.obsolete_);
}

void SnapshotFiles::find_strays(std::function<void(const Result<Strays>&)> done) {
    CHECK(current_ != nullptr);
    auto job = std::make_unique<FindStraysJob>(FindStraysJob{dir(), current_});
    // The writers of these files use the same work queue, so they cannot start before this job has run.
    for (const char* name : {snapshot::ArchiveWriter::kTempName, snapshot::ArchiveWriter::kKeptTempName})
        if (!is_in_use(name)) job->temp_names.emplace_back(name);
    context_.world.worker.submit(
        io::WorkQueue::snapshot, std::move(job),
        [notify = std::move(done)](std::unique_ptr<FindStraysJob> finished) { notify(finished->result); });
}

std::string SnapshotFiles::delete_strays(const Strays& strays) {
    std::string remaining = strays.is_truncated ? strays.names.back() : std::string();
    for (const std::string& name : strays.names) {
        if (is_in_use(final_name_of(name))) continue;
        remaining = name;
        delete_if_unused({name});
    }

    // Erasure waits for these files, so a transfer that makes no progress must not keep them.
    if (!remaining.empty()) revoke_idle_transfer_pins();
    return remaining;
}

bool SnapshotFiles::check_invariants() const {
    CHECK((change_ != nullptr) == (activity_ == Activity::publishing));
    CHECK_IMPLIES(activity_ == Activity::cleaning, is_cleaning_);
    CHECK_IMPLIES(is_cleaning_ || !pinned_.empty() || !resized_.empty() || activity_ == Activity::resizing,
                  current_ != nullptr);
    if (current_ && !staged_.empty()) CHECK_LT(current_->at.index, staged_.front().first());
    return true;
}

}  // namespace raftd::daemon
