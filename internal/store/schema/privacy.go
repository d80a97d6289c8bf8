package schema

const (
	keyringOwner = "internal/privacy/keyring"
	erasureOwner = "eventstore/privacy/erasure"
)

// ownErasures is the condition for the erasures of a tenant's subjects and the deletions of its streams.
var ownErasures = "CASE WHEN starts_with(subject, {schema}.deletion_subject('')) THEN " + inKey("subject") + " ELSE " + inPrefix("subject") + " END"

// privacyTables hold the keys, and the records of erasures and deletions.
var privacyTables = []Table{
	{
		Name: "keyring", Owner: keyringOwner, Worker: noDelete,
		Shared:     "one root key wraps the keys of all tenants",
		Columns:    Columns{Secret: "root"},
		Treatments: Treatments{Forget: {Recorded, "the count of erasures rises"}, DeleteTenant: {Recorded, "the count of erasures rises"}},
	},
	{
		Name: "subject_keys", Owner: keyringOwner, Worker: noDelete,
		TenantRows: inPrefix("subject"),
		Columns:    Columns{Identifier: "subject", Secret: "wrapped"},
		Treatments: Treatments{
			Forget:       {Redacted, "the key is destroyed"},
			DeleteStream: {Unaffected, "other streams may use the subject's key"},
			DeleteTenant: deleted,
			Move:         {Recomputed, "the target makes new keys; forgotten subjects get none"},
		},
	},
	{
		Name: "erasures", Owner: erasureOwner,
		Worker: "SELECT, INSERT, UPDATE (phase, leases_end, transactions, streams, events, unencrypted, completed_at, projections, readers, " +
			"not_erased, outside, tags_at_scan, checked_tags, first_completed_at, statistics_due, statistics_kept, clean_at)",
		TenantRows: ownErasures,
		Columns: Columns{
			Identifier:   "subject streams",
			OperatorText: "actor reason",
			Label:        "phase transactions projections readers not_erased outside tags_at_scan checked_tags statistics_due statistics_kept",
		},
		Treatments: Treatments{
			Forget:       recorded,
			DeleteStream: recorded,
			DeleteTenant: {Deleted, "one record of the tenant's deletion replaces them"},
			Move:         {Copied, "once they are complete"},
		},
	},
	{
		Name: "projection_erasures", Owner: versionsOwner, Worker: readWrite,
		TenantRows: ownErasures,
		Columns:    Columns{ErrorText: "error", Identifier: "subject", Label: "consumer"},
		Treatments: Treatments{
			Forget:       recorded,
			DeleteStream: recorded,
			DeleteTenant: deleted,
			Move:         {NotCopied, "the target's projections never had the erased values; the copied erasures name the other consumers"},
		},
	},
	{
		Name: "deleted_events", Owner: erasureOwner, Worker: read,
		TenantRows: inKey("stream_id"),
		Columns:    Columns{Identifier: "stream_id", Label: "types"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: recorded,
			DeleteTenant: {Redacted, "only the position and the types of each event stay"},
			Move:         {NotCopied, "the rows explain gaps in the source's log"},
		},
	},
}
