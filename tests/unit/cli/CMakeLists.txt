raftd_add_unit_tests(cli ci BATCH_SIZE 20
    SOURCES
        archive_differences_test.cpp
        bundle_test.cpp
        certificate_authority_test.cpp
        cluster_view_test.cpp
        command_test.cpp
        discover_test.cpp
        disk_probe_test.cpp
        divergence_test.cpp
        environment_test.cpp
        flags_test.cpp
        fsck_test.cpp
        member_edit_test.cpp
        membership_test.cpp
        plans_test.cpp
        resume_skipper_test.cpp
    LINK raftd_cli raftd_sim)

raftd_add_unit_tests(s3 ci SOURCES s3_test.cpp LINK raftd_cli)
