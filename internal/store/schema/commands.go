package schema

const (
	queueOwner        = "internal/command/dispatch/queue"
	resultsAreRemoved = "Forget removes the untagged results that concern the subject"
)

var erasureRestartsMove = Treatment{Unaffected, "a move discards a copy that an erasure has outdated"}

// commandTables hold the outcomes of commands, and the state of asynchronous ones.
var commandTables = []Table{
	{
		Name: "outcomes", Owner: storeOwner, Worker: appendOnly,
		TenantRows:  inPrefix("scope"),
		Columns:     Columns{Payload: "result", ErrorText: "reason", Identifier: "scope key streams", Secret: "request", Label: "code content_type"},
		NotSearched: resultsAreRemoved,
		Treatments: Treatments{
			Forget:       {Redacted, "reasons and results"},
			DeleteStream: {Redacted, "reasons and results; the key stays, so that a duplicate is recognized"},
			DeleteTenant: deleted,
			Move:         copied,
		},
	},
	{Name: "outcome_turn", Owner: storeOwner, Worker: read, Shared: aboutStore},
	{
		Name: "operations", Owner: "internal/command/dispatch", Worker: readWrite,
		TenantRows:  inPrefix("scope"),
		Columns:     Columns{Payload: "result", ErrorText: "reason note", Identifier: "scope stream", Secret: "request", Label: "type state code content_type token"},
		NotSearched: resultsAreRemoved,
		Treatments: Treatments{
			Forget:       {Redacted, "reasons, notes and results"},
			DeleteStream: {Redacted, "reasons, notes and results of finished commands"},
			DeleteTenant: deleted,
			Move:         {Copied, "without their tokens"},
			Adoption:     {NotCopied, "the ID of an operation depends on its tenant"},
		},
	},
	{
		Name: "queued_commands", Owner: queueOwner, Worker: readWrite,
		TenantRows: ownedBy("$1"),
		Columns:    Columns{Payload: "data", Identifier: "owner key tenant", Metadata: requestMetadata, Label: "type content_type"},
		Search:     &Search{Kind: commandKind, OfTenant: byCondition(ownedBy)},
		Treatments: Treatments{
			Forget:       shredded,
			DeleteStream: {Reported, "the target does not show which stream a command is for"},
			DeleteTenant: deleted,
			Move:         {Recomputed, "the commands enter the target's outbox in their order; running ones are awaited"},
			Adoption:     {Awaited, "an operator resumes their type, or cancels those that do not finish"},
		},
	},
	{
		Name: "command_lanes", Owner: queueOwner, Worker: readWrite,
		TenantRows: ownedBy("$1"),
		Columns:    Columns{Identifier: "owner", Label: "type"},
		Treatments: Treatments{Forget: noValues, DeleteStream: noValues, DeleteTenant: deleted, Move: {Recomputed, "each store's circuit breakers count the failures in that store"}},
	},
	{
		Name: "command_types", Owner: queueOwner, Worker: readWrite,
		Shared:  "a pause applies to all tenants",
		Columns: Columns{Label: "type"},
	},
	{
		Name: "failed_commands", Owner: "internal/command/dispatch/commandadmin", Worker: readWrite,
		TenantRows: inTenantColumn,
		Columns:    Columns{Payload: "data", Identifier: "scope idempotency_key key tenant", Metadata: requestMetadata, Label: "type content_type"},
		Search:     &Search{Kind: commandKind},
		Treatments: Treatments{
			Forget:       shredded,
			DeleteStream: {Reported, "the target does not show which stream a command is for"},
			DeleteTenant: deleted,
			Move:         copied,
			Adoption:     {Awaited, "an operator retries or dismisses them first"},
		},
	},
	{
		Name: "command_actions", Owner: "internal/command/dispatch/commandadmin", Worker: readWrite,
		TenantRows: inTenantColumn + " OR command IN (SELECT id FROM {schema}.operations WHERE " + inPrefix("scope") + ")",
		Columns:    Columns{Identifier: "tenant", OperatorText: "actor reason selection", Label: "type action result"},
		Treatments: Treatments{Forget: auditTrail, DeleteStream: auditTrail, DeleteTenant: deleted, Move: localAudit},
	},
	{
		Name: "arriving_work", Owner: "internal/ops/mover", Worker: read,
		TenantRows:  inTenantColumn,
		Columns:     Columns{Payload: "items", Identifier: "tenant"},
		NotSearched: "the rows exist only while their tenant is arriving",
		Treatments: Treatments{
			Forget:       erasureRestartsMove,
			DeleteStream: erasureRestartsMove,
			DeleteTenant: deleted,
			Move:         {Recorded, "the target keeps the waiting work here until it serves the tenant"},
			Adoption:     {Unaffected, "an adoption waits for all work"},
		},
	},
}

// ownedBy is true for a tenant's rows in the tables of waiting commands.
func ownedBy(tenant string) string { return "owner = " + tenant }
