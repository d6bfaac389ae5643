/* Lets mtad run with the libstdc++ of GCC 11, which RHEL 9 has.
 *
 * RocksDB calls std::condition_variable::wait, and no other function of a later libstdc++. GCC 12
 * gave it a new symbol version because it may now unwind when its thread is cancelled. mtad never
 * cancels a thread, so rustc-profiled has the linker send those calls to the earlier version. */

void earlier_wait(void *condition, void *lock);
__asm__(".symver earlier_wait, _ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE@GLIBCXX_3.4.11");

void __wrap__ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE(void *condition, void *lock) {
    earlier_wait(condition, lock);
}
