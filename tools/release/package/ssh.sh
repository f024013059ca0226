#!/bin/sh
# ssh requires a passwd entry, but a container may run with any UID. uid_wrapper makes ssh see
# UID 0, which has an entry. This grants no privileges.
LD_PRELOAD=libuid_wrapper.so UID_WRAPPER=1 UID_WRAPPER_ROOT=1 exec /usr/bin/ssh "$@"
