// A cloud's volume as one file in memory, for a loop device. It runs until the file is unmounted.
//
//     rented-disk FILE BYTES BYTES_A_SECOND OPERATIONS_A_SECOND MICROSECONDS
//
// Reads and writes share both limits, and each takes the given time beyond its wait. Neighbouring
// operations aren't merged. The limits hold from SIGUSR1 until SIGUSR2.
#define FUSE_USE_VERSION 34
#define _GNU_SOURCE
#include <fuse_lowlevel.h>
#include <math.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>

enum { WAITING_MAX = 4096, OPERATION_BYTES = 256 << 10 };
// The disk saves what is unused of its limits for this many seconds.
static const double SAVED = 0.05;

struct answer {
    fuse_req_t request;
    double due;
    size_t size;
    // NULL for a write.
    const char *read;
};

static struct answer waiting[WAITING_MAX];
static unsigned first, next;
static char *content;
static off_t length;
static double byte_rate, operation_rate, latency;
// Until when each limit is used up.
static double bytes_until, operations_until;
static volatile sig_atomic_t is_limited;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static void hold(fuse_req_t request, size_t size, const char *read) {
    double due = now(), bytes = (double)size;
    if (next - first == WAITING_MAX) abort();
    if (is_limited) {
        bytes_until = fmax(bytes_until, due - SAVED) + bytes / byte_rate;
        operations_until = fmax(operations_until, due - SAVED) + ceil(bytes / OPERATION_BYTES) / operation_rate;
        due = fmax(due, fmax(bytes_until, operations_until)) + latency;
    }
    waiting[next++ % WAITING_MAX] = (struct answer){request, due, size, read};
}

static void on_signal(int number) { is_limited = number == SIGUSR1; }

static void on_init(void *, struct fuse_conn_info *connection) {
    connection->max_background = connection->congestion_threshold = WAITING_MAX / 4;
    connection->want &= ~(unsigned)FUSE_CAP_SPLICE_READ;
}

static void on_getattr(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *) {
    struct stat file = {.st_ino = inode, .st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = length};
    fuse_reply_attr(request, &file, 1e6);
}

static void on_read(fuse_req_t request, fuse_ino_t, size_t size, off_t at, struct fuse_file_info *) {
    hold(request, size, content + at);
}

static void on_write(fuse_req_t request, fuse_ino_t, const char *from, size_t size, off_t at, struct fuse_file_info *) {
    memcpy(content + at, from, size);
    hold(request, size, NULL);
}

static void serve(struct fuse_session *session) {
    struct pollfd device = {.fd = fuse_session_fd(session), .events = POLLIN};
    struct fuse_buf buffer = {0};
    while (!fuse_session_exited(session)) {
        for (; first != next && waiting[first % WAITING_MAX].due <= now(); first++) {
            struct answer it = waiting[first % WAITING_MAX];
            it.read ? fuse_reply_buf(it.request, it.read, it.size) : fuse_reply_write(it.request, it.size);
        }
        double left = first == next ? 1 : waiting[first % WAITING_MAX].due - now();
        struct timespec pause = {.tv_nsec = (long)(fmin(fmax(left, 0), 0.5) * 1e9)};
        if (ppoll(&device, 1, &pause, NULL) > 0 && fuse_session_receive_buf(session, &buffer) > 0)
            fuse_session_process_buf(session, &buffer);
    }
}

int main(int count, char **words) {
    if (count != 6) return 2;
    length = atoll(words[2]);
    byte_rate = atof(words[3]);
    operation_rate = atof(words[4]);
    latency = atof(words[5]) / 1e6;
    signal(SIGUSR1, on_signal);
    signal(SIGUSR2, on_signal);
    // After Ctrl-C, the file system on this disk must still be unmounted.
    signal(SIGINT, SIG_IGN);
    // Page faults during a load would count as the disk's time.
    content = mmap(NULL, (size_t)length, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    madvise(content, (size_t)length, MADV_HUGEPAGE);
    if (content == MAP_FAILED || madvise(content, (size_t)length, MADV_POPULATE_WRITE)) {
        perror("no memory for the disk");
        return 1;
    }
    struct fuse_lowlevel_ops calls = {.init = on_init, .getattr = on_getattr, .read = on_read, .write = on_write};
    struct fuse_session *session = fuse_session_new(&(struct fuse_args)FUSE_ARGS_INIT(1, words), &calls, sizeof calls, NULL);
    if (!session || fuse_session_mount(session, words[1])) return 1;
    prctl(PR_SET_TIMERSLACK, 1000);
    serve(session);
}
