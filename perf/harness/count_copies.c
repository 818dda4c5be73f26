// Preloaded into a broker, this counts the bytes that the C library copies and zeroes for it, in the
// file that $COUNT_COPIES names. Runs shorter than $COUNT_BYTES_MIN are not payload.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { COPIED, ZEROED };
static size_t bytes_min;
static uint64_t *counts;

__attribute__((constructor)) static void map_counts(void) {
    bytes_min = atol(getenv("COUNT_BYTES_MIN"));
    int file = open(getenv("COUNT_COPIES"), O_RDWR);
    counts = mmap(0, 2 * sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counts == MAP_FAILED) abort();
    close(file);
}

static void count(int kind, size_t bytes) {
    if (bytes >= bytes_min && counts) __atomic_fetch_add(&counts[kind], bytes, __ATOMIC_RELAXED);
}

void *memmove(void *to, const void *from, size_t bytes) {
    static void *(*next)(void *, const void *, size_t);
    if (!next) next = dlsym(RTLD_NEXT, "memmove");
    // aws-lc-rs moves each decrypted record onto itself, which the C library skips.
    if (to != from) count(COPIED, bytes);
    return next(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));

void *memset(void *to, int value, size_t bytes) {
    static void *(*next)(void *, int, size_t);
    if (!next) next = dlsym(RTLD_NEXT, "memset");
    count(ZEROED, bytes);
    return next(to, value, bytes);
}

void *__libc_calloc(size_t, size_t);

void *calloc(size_t items, size_t bytes) {
    count(ZEROED, items * bytes);
    return __libc_calloc(items, bytes);
}
