/* What edits.rs adds to Lua 5.1. It is included at the end of lstate.h.
 *
 * Lua calls its hook after a number of instructions, but one instruction can take hours or allocate gigabytes. With these
 * additions, it also calls the hook every few milliseconds, and after each allocated MiB. src/budget.rs decides the rest. */

#include <stdint.h>
#include <string.h>
#include <time.h>

#define CHECK_INTERVAL_BYTES (1 << 20)
/* Up to this length, strings have the same hash as in Redis, so tables have the same order. */
#define SHORT_STRING_BYTES 256

LUAI_FUNC void luaD_callhook(lua_State *L, int event, int line);
LUAI_FUNC void luaD_throw(lua_State *L, int errcode);

/* A time that changes every 1 to 10 ms, and that is quick to read. */
static inline uint64_t coarse_time(void) {
  struct timespec now;
#ifdef CLOCK_MONOTONIC_COARSE
  clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
#else
  clock_gettime(CLOCK_MONOTONIC, &now);
#endif
  return (uint64_t)now.tv_sec << 10 | (uint64_t)now.tv_nsec >> 20;
}

/* Calls the hook if it is due. For library functions, at places where they could also call Lua code. */
static inline void check_now(lua_State *L) {
  if (G(L)->checked_at != coarse_time()) luaD_callhook(L, LUA_HOOKCOUNT, -1);
}

/* If the hook is due, lets it run before the next instruction. This is safe anywhere. */
static inline void check_soon(lua_State *L) {
  if (G(L)->checked_at != coarse_time()) L->hookcount = 1;
}

static inline void request_check(lua_State *L) {
  G(L)->checked_at = 0;
  L->hookcount = 1;
}

static inline void note_allocation(lua_State *L, size_t bytes, int has_failed) {
  G(L)->unchecked_bytes += bytes;
  G(L)->is_out_of_memory |= has_failed;
  if (has_failed || G(L)->unchecked_bytes > CHECK_INTERVAL_BYTES) request_check(L);
  if (has_failed) request_check(G(L)->mainthread);
}

/* After a failed allocation, every further instruction fails, so that a script cannot catch the error. */
static inline void before_hook(lua_State *L) {
  if (G(L)->is_out_of_memory) {
    request_check(L);
    luaD_throw(L, LUA_ERRMEM);
  }
  G(L)->checked_at = coarse_time();
  G(L)->unchecked_bytes = 0;
}

/* Hashes the end of a long string, eight bytes at a time. Returns how many bytes before that remain to be hashed. */
static inline size_t hash_end(const char *text, size_t length, unsigned int *hash) {
  uint64_t state = *hash, word;
  for (; length > SHORT_STRING_BYTES; length -= sizeof word) {
    memcpy(&word, text + length - sizeof word, sizeof word);
    state = (state ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    state ^= state >> 32;
  }
  *hash = (unsigned int)state;
  return length;
}

/* The generator of POSIX's lrand48, which Redis uses. Returns a number from 0 to below 1. */
static inline lua_Number next_random(lua_State *L) {
  G(L)->random_state = (G(L)->random_state * UINT64_C(0x5deece66d) + 11) & UINT64_C(0xffffffffffff);
  return (lua_Number)((G(L)->random_state >> 17) % INT32_MAX) / INT32_MAX;
}

static inline void seed_random(lua_State *L, int seed) {
  G(L)->random_state = (uint64_t)(uint32_t)seed << 16 | 0x330e;
}
