// Counts a program's allocations, and the bytes that it copies with memcpy or memmove. Load it with LD_PRELOAD.
//
// The two counters are the first 16 bytes of the file `counts` in the working directory. All processes add to them.
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

// glibc's second names for these functions, which this library doesn't replace.
void *__libc_malloc(size_t bytes);
void *__libc_calloc(size_t count, size_t bytes);
void *__libc_realloc(void *block, size_t bytes);
void *__memmove_chk(void *to, const void *from, size_t bytes, size_t room);

struct counters {
    uint64_t allocations;
    uint64_t copied_bytes;
};

static struct counters before_start;
static struct counters *counters = &before_start;

__attribute__((constructor)) static void open_counters(void) {
    int file = open("counts", O_RDWR);
    counters = mmap(NULL, sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counters == MAP_FAILED) abort();
    close(file);
}

static void add(uint64_t *counter, uint64_t amount) { __atomic_fetch_add(counter, amount, __ATOMIC_RELAXED); }

void *malloc(size_t bytes) {
    add(&counters->allocations, 1);
    return __libc_malloc(bytes);
}

void *calloc(size_t count, size_t bytes) {
    add(&counters->allocations, 1);
    return __libc_calloc(count, bytes);
}

void *realloc(void *block, size_t bytes) {
    add(&counters->allocations, 1);
    return __libc_realloc(block, bytes);
}

void *memmove(void *to, const void *from, size_t bytes) {
    add(&counters->copied_bytes, bytes);
    return __memmove_chk(to, from, bytes, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }
