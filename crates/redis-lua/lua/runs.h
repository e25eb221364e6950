/* Keeps the runs of a script apart, although they share an engine. It is included in lbaselib.c. Scripts cannot reach
 * these functions: they are only in the registry. */

/* watch(table): from now on, a change of this table counts as a change of the engine. */
static int watch_table(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  hvalue(L->base)->is_watched = 1;
  return 0;
}

/* begin(state): starts a run, with these 48 bits as the state of its random numbers. */
static int begin_run(lua_State *L) {
  G(L)->random_state = (uint64_t)luaL_checknumber(L, 1);
  G(L)->is_changed = 0;
  return 0;
}

/* is_changed(): whether the run has changed something that the next one would see. */
static int is_engine_changed(lua_State *L) {
  lua_pushboolean(L, G(L)->is_changed);
  return 1;
}

static void register_run_functions(lua_State *L) {
  static const luaL_Reg functions[] = {
    {"raftmap_watch", watch_table},
    {"raftmap_begin", begin_run},
    {"raftmap_is_changed", is_engine_changed},
    {NULL, NULL},
  };
  lua_pushvalue(L, LUA_REGISTRYINDEX);
  luaL_register(L, NULL, functions);
  lua_pop(L, 1);
}
