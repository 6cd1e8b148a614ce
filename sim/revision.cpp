// The commit that raftsim was built from. A seed reproduces a run only at the same commit.
namespace raftd::sim {

extern const char *const kRevision, *const kVersion;
const char *const kRevision = RAFTD_REVISION, *const kVersion = RAFTD_VERSION;

}  // namespace raftd::sim
