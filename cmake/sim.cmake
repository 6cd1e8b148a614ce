# The simulator as a test: a short run of each profile.
function(raftd_sim_test name label timeout)
    math(EXPR timeout "${timeout} * ${RAFTD_SLOWER}")
    add_test(NAME sim.${name} COMMAND ${ARGN})
    set_tests_properties(sim.${name} PROPERTIES LABELS ${label} TIMEOUT ${timeout})
endfunction()

raftd_sim_test(swarm sim-short 300 raftsim --profile swarm --seeds 200)
raftd_sim_test(damage sim-short 300 raftsim --profile damage --seeds 200)
set(changes ${CMAKE_BINARY_DIR}/changes.ledger)
raftd_sim_test(churn sim-short 300 raftsim --profile churn --seeds 200 --changes-min 500 --ledger ${changes})
raftd_sim_test(churn_long sim-long 900
               raftsim --profile churn --seed 1001 --seeds 500 --changes-min 5000 --ledger ${changes})
raftd_sim_test(install sim-short 300 raftsim --profile install --seeds 200)
raftd_sim_test(restored sim-short 300 raftsim --profile restored --seeds 30)
raftd_sim_test(quiet sim-short 120 raftsim --profile quiet --seeds 5)
