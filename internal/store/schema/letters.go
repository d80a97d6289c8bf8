package schema

const parkingOwner = "internal/worker/parking"

var blockedKeys = Treatment{Copied, "the open ones of projections and sagas, under new IDs; an inbox keeps its own, and those of the relay are awaited"}

var adoptedKeys = Treatment{Awaited, "an operator redrives or discards them first"}

// ownMessages searches the messages that are no copies of events. They can outlast their rows in the outbox.
var ownMessages = &Search{Kind: messageKind, Version: "schema_version", Where: "stream_id = ''"}

// letterTables hold blocked keys, dead letters and redrives.
var letterTables = []Table{
	{
		Name: "parked", Owner: parkingOwner, Worker: readWrite, Reader: read,
		TenantRows: inKey("sequence"),
		Columns:    Columns{Identifier: "sequence", Label: "consumer topic state"},
		Treatments: Treatments{Forget: noValues, DeleteStream: {Action: Awaited}, DeleteTenant: deleted, Move: blockedKeys, Adoption: adoptedKeys},
	},
	{
		Name: "letters", Owner: parkingOwner, Worker: readWrite,
		Reader:     "SELECT (letter, consumer, version, topic, sequence, position, state, errors)",
		TenantRows: inTenantColumn + " OR " + inKey("sequence"),
		Columns: Columns{
			Payload:      "data",
			ErrorText:    "errors first_errors",
			Identifier:   "sequence stream_id tenant",
			Metadata:     requestMetadata,
			OperatorText: "closed_by reason",
			Label:        "consumer topic state kind fingerprint handler program type content_type",
		},
		Search: ownMessages,
		Treatments: Treatments{
			Forget:       {Redacted, "errors, and the reasons and results in replies to commands"},
			DeleteStream: {Deleted, "messages with a shared partition key are reported"},
			DeleteTenant: deleted,
			Move:         blockedKeys,
			Adoption:     adoptedKeys,
		},
	},
	{
		Name: "held", Owner: parkingOwner, Worker: readWrite,
		TenantRows: inTenantColumn + " OR " + inKey("sequence"),
		Columns:    Columns{Payload: "data", Identifier: "sequence stream_id tenant", Metadata: requestMetadata, Label: "consumer topic type content_type"},
		Search:     ownMessages,
		Treatments: Treatments{
			Forget:       {Redacted, "the reasons and results in replies to commands"},
			DeleteStream: deleted,
			DeleteTenant: deleted,
			Move:         blockedKeys,
			Adoption:     adoptedKeys,
		},
	},
	{
		Name: "discards", Owner: parkingOwner, Worker: readWrite,
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "stream_id tenant", Label: "consumer"},
		Treatments: Treatments{Forget: noValues, DeleteStream: noValues, DeleteTenant: deleted, Move: copied},
	},
	{
		Name: "carried_events", Owner: parkingOwner, Worker: readWrite,
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "stream_id tenant sequence", Label: "consumer"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: noValues,
			DeleteTenant: deleted,
			Move:         {Recomputed, "for the events that wait at a blocked key"},
		},
	},
	{
		Name: "redrives", Owner: parkingOwner, Worker: readWrite,
		Shared:     "a redrive can cover several tenants",
		Columns:    Columns{OperatorText: "actor reason selection", Label: "consumer state"},
		Treatments: Treatments{DeleteTenant: {Redacted, "the selection and reason of a redrive that had a key of the tenant"}},
	},
	{
		Name: "redrive_items", Owner: parkingOwner, Worker: readWrite,
		TenantRows: inKey("sequence"),
		Columns:    Columns{Identifier: "sequence", Label: "topic state"},
		Treatments: Treatments{Forget: noValues, DeleteStream: noValues, DeleteTenant: deleted, Move: localAudit},
	},
	{
		Name: "letter_actions", Owner: parkingOwner, Worker: appendOnly,
		TenantRows: inTenantColumn + " OR letter IN (SELECT letter FROM {schema}.letters WHERE " + inKey("sequence") + ")",
		Columns:    Columns{Identifier: "tenant", OperatorText: "actor reason", Label: "what consumer"},
		Treatments: Treatments{Forget: auditTrail, DeleteStream: auditTrail, DeleteTenant: deleted, Move: localAudit},
	},
}
