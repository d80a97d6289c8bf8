package schema

import "github.com/daybook-go/daybook/internal/store/tenantsql"

const storeOwner = "internal/store/pgstore"

var snapshotIsCache = Treatment{NotCopied, "a snapshot is only a cache"}

// logTables hold the log, the outbox and what is derived from single events.
var logTables = []Table{
	{
		Name: "store", Owner: storeOwner, Worker: read, Reader: read,
		Shared:  aboutStore,
		Columns: Columns{Secret: "secret"},
	},
	{Name: "epochs", Owner: storeOwner, Worker: read, Reader: read, Shared: aboutStore},
	{Name: "ranges", Owner: storeOwner, Worker: read, Shared: aboutStore},
	{
		Name: "migrations", Owner: storeOwner, Worker: read,
		Shared:  aboutStore,
		Columns: Columns{Label: "name"},
	},
	{
		Name: "streams", Owner: storeOwner, Worker: noDelete, Reader: "SELECT (stream_id, partition_key)",
		TenantRows: inKey("stream_id"),
		Columns:    Columns{Identifier: "stream_id partition_key"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: {Recorded, "the row stays, and is closed"},
			DeleteTenant: deleted,
			Move:         copied,
		},
	},
	{
		Name: "events", Owner: storeOwner, Worker: appendOnly, Reader: "SELECT (position)",
		TenantRows: inKey("stream_id"),
		Columns:    Columns{Payload: "data", Identifier: "stream_id partition_key tenant", Metadata: requestMetadata, Label: "type content_type"},
		Search:     &Search{Kind: eventKind, Stream: "stream_id", Version: "schema_version", OfTenant: byStream},
		Treatments: Treatments{Forget: shredded, DeleteStream: deleted, DeleteTenant: deleted, Move: copied},
	},
	{
		Name: "joined_appends", Owner: "internal/store/eventlog", Worker: appendOnly,
		Shared:     "the rows are ranges of log positions",
		Treatments: Treatments{Move: {NotCopied, "moved events are stored in other transactions"}},
	},
	{
		Name: "imports", Owner: "internal/store/eventlog", Worker: appendOnly,
		Shared:     "the rows are runs of log positions",
		Treatments: Treatments{Move: {Recomputed, "for the events that the source had imported"}},
	},
	{
		Name: "stream_snapshots", Owner: storeOwner, Worker: readWrite,
		TenantRows:  inKey("stream_id"),
		Columns:     Columns{Payload: "data", Identifier: "stream_id", Label: "fingerprint content_type"},
		NotSearched: "Forget deletes the snapshots of the subject's streams",
		Treatments:  Treatments{Forget: deleted, DeleteStream: deleted, DeleteTenant: deleted, Move: snapshotIsCache},
	},
	{
		Name: "event_tags", Owner: "internal/store/tagsql", Worker: "SELECT, INSERT, UPDATE (contested), DELETE",
		TenantRows:  inKey("stream_id"),
		Columns:     Columns{Payload: "value", Identifier: "subject stream_id", Secret: "key", Label: "kind name types"},
		NotSearched: "a row names the subject of a personal value, and does not hold the value",
		Treatments: Treatments{
			Forget:       {Deleted, "the tags of the subject's personal values"},
			DeleteStream: deleted,
			DeleteTenant: deleted,
			Move:         {Action: Recomputed},
		},
	},
	{
		Name: "tag_removals", Owner: "internal/store/tagsql", Worker: read,
		Shared: "a row holds only a hash of the names of a tag and a tenant, and a random ID",
	},
	{
		Name: "tagged_types", Owner: "internal/evolution/tagadmin", Worker: "SELECT, UPDATE",
		Shared:  aboutCode,
		Columns: Columns{Label: "name type"},
	},
	{
		Name: "outbox", Owner: storeOwner, Worker: appendOnly, Reader: "SELECT (first_position)",
		TenantRows: inTenantColumn + " OR " + inKey("key"),
		Columns:    Columns{Payload: "data", Identifier: "key stream_id tenant", Metadata: requestMetadata, Label: "topic type content_type"},
		Search:     &Search{Kind: messageKind, Version: "schema_version", Where: "data IS NOT NULL", OfTenant: byCondition(tenantsql.MessagesSQL)},
		Treatments: Treatments{
			Forget:       {Redacted, "the reasons and results in replies to commands"},
			DeleteStream: {Deleted, "queued commands, and messages with a shared partition key, are reported"},
			DeleteTenant: deleted,
			Move:         {Awaited, "delivered messages are not published again"},
		},
	},
	{
		Name: "outbox_topics", Owner: storeOwner, Worker: read,
		Shared:  "the rows describe topics, which all tenants use",
		Columns: Columns{Label: "topic"},
	},
}
