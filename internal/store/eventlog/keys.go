package eventlog

// KeysKeptSQL is true if the store certainly still has the idempotency keys that were stored since a time, which is an
// SQL expression. The second rotation is the first that removes keys. The start of the previous rotation is not stored,
// so a sample of its keys has to show that it began early enough.
func KeysKeptSQL(since string) string {
	return `(SELECT r.turn < 2 OR r.since <= ` + since + ` OR ` + since + ` >= (
  SELECT min(k.stored_at) FROM (SELECT stored_at FROM {schema}.outcomes WHERE part = (r.turn + 1) % 2 LIMIT 1000) k)
  FROM {schema}.outcome_turn r WHERE r.singleton) IS TRUE`
}
