package eventlog

// SettledSQL is false if the store was restored or copied to another database, until its epoch is kept or renewed.
const SettledSQL = `
(SELECT (own.system_identifier, own.database_oid) = (server.system_identifier, d.oid)
   FROM {schema}.store own, pg_control_system() server, pg_database d WHERE own.singleton AND d.datname = current_database())`

// HistorySQL selects the store's epoch as text, and a JSON object with the end of its log and the ranges that failovers
// have skipped.
const HistorySQL = `
SELECT s.epoch::text, json_build_object('end', {schema}.log_end(0), 'skipped', ARRAY(SELECT json_build_array(lower(r), upper(r)) FROM unnest(s.skipped) r))
  FROM {schema}.store s WHERE s.singleton`

// LastEventSQL is the position of the last event, or 0.
const LastEventSQL = `(SELECT coalesce(max(position), 0) FROM {schema}.events)`
