export { realEndpoints };
export { updateVariables };
/** The developer's `RAFTMAP_ENDPOINTS`. */
declare const realEndpoints: () => string;
/** Follows the start or stop of a test server. */
declare function updateVariables(): void;
