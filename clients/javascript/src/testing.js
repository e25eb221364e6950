// `raftmap/testing` for `import`: see testing.cjs.

export * from "./testing.cjs";
