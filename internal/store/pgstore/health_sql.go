package pgstore

// probeSQL writes an event and rolls it back. The payload cannot be compressed and exceeds a page, so it needs space. The
// category is the only one that needs no tenant.
const probeSQL = `
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = '1s';
INSERT INTO {schema}.streams SELECT * FROM {schema}.streams WHERE false;
INSERT INTO {schema}.outcomes SELECT * FROM {schema}.outcomes WHERE false;
UPDATE {schema}.streams SET version = version WHERE false;
INSERT INTO {schema}.events (version, id, partition, stream_id, type, data)
SELECT 1, gen_random_uuid(), 0, 'daybook_deletion-' || gen_random_uuid(), 'daybook.probe', string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(1, 1024);
ROLLBACK`
