// Decides which of the numbers that leaders offer becomes that of a history. Every member must decide alike, so the
// rules depend only on the state and the offer.
// Read next: state/history_id.h.
#include "state/history_id.h"

namespace raftd::state {

uint64_t HistoryId::number_for(uint64_t genesis_hash) const { return genesis == genesis_hash ? number : 0; }

void HistoryId::accept(const HistoryId& offer) {
    if (offer.number != 0 && number_for(offer.genesis) == 0) *this = offer;
}

}  // namespace raftd::state
