package schema

const (
	registryOwner = "internal/worker/registry"
	versionsOwner = "internal/projection/versions"
)

var (
	stopReasons   = Treatment{Redacted, "the errors of all stopped consumers"}
	buildProblems = Treatment{Redacted, "the errors of all builds"}
	checkReports  = Treatment{Redacted, "the results of all checks"}
	workerErrors  = Treatment{Redacted, "the last errors of all workers"}
	unsentRows    = Treatment{Awaited, "until the mirrors have sent the tenant's changes"}
)

// consumerTables hold the progress of consumers, the versions of projections and the reports of processes.
var consumerTables = []Table{
	{
		Name: "consumers", Owner: registryOwner, Worker: readWrite, Reader: read,
		Shared:  aboutConsumers,
		Columns: Columns{ErrorText: "reason", Label: "consumer kind fingerprint state source"},
		Treatments: Treatments{
			Forget:       stopReasons,
			DeleteStream: {Redacted, "the errors of stopped builds that are not active; other consumers are awaited"},
			DeleteTenant: stopReasons,
		},
	},
	{
		Name: "segments", Owner: registryOwner, Worker: readWrite, Reader: read,
		Shared:  aboutConsumers,
		Columns: Columns{Label: "consumer owner"},
	},
	{
		Name: "checkpoints", Owner: registryOwner, Worker: readWrite, Reader: read,
		Shared:  aboutConsumers,
		Columns: Columns{Label: "consumer topic"},
	},
	{
		Name: "members", Owner: "internal/worker/lease", Worker: readWrite,
		Shared:  aboutProcesses,
		Columns: Columns{Label: "consumer owner"},
	},
	{
		Name: "subscribers", Owner: "internal/messaging/delivery", Worker: readWrite,
		Shared:  aboutConsumers,
		Columns: Columns{Label: "topic group_name consumer state"},
	},
	{
		Name: "outbox_tails", Owner: "internal/messaging/delivery", Worker: readWrite,
		Shared:  aboutConsumers,
		Columns: Columns{Label: "consumer topic"},
	},
	{
		Name: "inbox_versions", Owner: "internal/messaging/inboxworker", Worker: readWrite,
		TenantRows: inKey("key"),
		Columns:    Columns{Identifier: "key", Label: "consumer"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: noValues,
			DeleteTenant: deleted,
			Move:         {NotCopied, "an inbox stays in its store, and keeps its rows"},
		},
	},
	{
		Name: "projection_versions", Owner: versionsOwner, Worker: readWrite, Reader: read,
		Shared:     aboutConsumers,
		Columns:    Columns{ErrorText: "problem", Label: "consumer role intent home tables claimed types added fields partition_rule on_erasure sources forgets_in corrected_by"},
		Treatments: Treatments{Forget: buildProblems, DeleteStream: buildProblems, DeleteTenant: buildProblems},
	},
	{
		Name: "projection_pending", Owner: versionsOwner, Worker: readWrite, Reader: read,
		TenantRows: "position IN (SELECT position FROM {schema}.events WHERE " + inKey("stream_id") + ")",
		Columns:    Columns{Label: "consumer"},
		Treatments: Treatments{Forget: noValues, DeleteStream: deleted, DeleteTenant: deleted, Move: {Action: Awaited}},
	},
	{
		Name: "mirror_marks", Owner: "internal/projection/mirror", Worker: readWrite,
		Reader:     "SELECT (id, mirror, state, tenant, changed_at, consumer, copied, sent_at, failing_since)",
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "tenant key", Label: "mirror state consumer"},
		Treatments: Treatments{
			Forget:       unsentRows,
			DeleteStream: unsentRows,
			DeleteTenant: unsentRows,
			Move:         unsentRows,
			Adoption:     {Recomputed, "the tenant's rows have other IDs, so they are all sent"},
		},
	},
	{
		Name: "projection_checks", Owner: "internal/projection/viewcheck", Worker: readWrite,
		Shared:      "a check covers a whole view",
		Columns:     Columns{Payload: "report", ErrorText: "error", Identifier: "repair_key", Label: "consumer scope rebuilt"},
		NotSearched: "Forget removes all reports",
		Treatments:  Treatments{Forget: checkReports, DeleteStream: checkReports, DeleteTenant: checkReports},
	},
	{
		Name: "projection_actions", Owner: "projection/admin", Worker: appendOnly,
		Shared:  aboutConsumers,
		Columns: Columns{OperatorText: "actor reason", Label: "consumer action"},
	},
	{
		Name: "processes", Owner: "internal/worker/report", Worker: readWrite,
		Shared:     aboutProcesses,
		Columns:    Columns{ErrorText: "workers", Label: "id host build version roles unwritten"},
		Treatments: Treatments{Forget: workerErrors, DeleteStream: workerErrors, DeleteTenant: workerErrors},
	},
	{
		Name: "suspects", Owner: "internal/worker/crash", Worker: readWrite,
		Shared:  "the rows hold only hashes of message IDs",
		Columns: Columns{Label: "consumer owner"},
	},
	{
		Name: "shapes", Owner: "internal/evolution/shapecheck", Worker: readWrite,
		Shared:  aboutCode,
		Columns: Columns{Label: "scope record"},
		Treatments: Treatments{
			Move:     {Copied, "only the notes that a saga copies personal values to untagged fields"},
			Adoption: {Unaffected, aboutCode},
		},
	},
	{
		Name: "findings", Owner: "internal/ops/findingstore", Worker: readWrite,
		Shared:     "the rows describe the application's code, or a loss of commits",
		Columns:    Columns{Identifier: "list", Label: "program wiring kind"},
		Treatments: Treatments{DeleteTenant: {Deleted, "the lists that name a key of the tenant"}},
	},
}
