package schema

import "github.com/daybook-go/daybook/internal/store/tenantsql"

const sagaOwner = "internal/saga/store"

var (
	sagaCopies    = Treatment{Reported, "the status names each saga that has handled the stream's events"}
	movedSagas    = Treatment{Copied, "without their log positions"}
	sagaIDsChange = Treatment{NotCopied, "the IDs of a saga's commands depend on the tenant"}
	tenantJobs    = Treatment{Deleted, "the errors of jobs without a tenant are redacted"}
	jobsRestart   = Treatment{NotCopied, "each job starts at its next slot"}
)

// sagaTables hold saga instances, timers and schedules.
var sagaTables = []Table{
	{
		Name: "sagas", Owner: sagaOwner, Worker: readWrite,
		TenantRows: inPrefix("key"),
		Columns: Columns{
			Payload:      "data",
			ErrorText:    "stuck_text progress",
			Identifier:   "key stuck_step awaits tenant",
			Metadata:     "correlation_id",
			OperatorText: "paused_by paused_why",
			Label:        "saga kind state stuck content_type",
		},
		Search: &Search{Kind: stateKind, Type: "saga || ' v' || version", OfTenant: byCondition(tenantsql.SagaRowsSQL)},
		Treatments: Treatments{
			Forget:       {Redacted, "error texts"},
			DeleteStream: sagaCopies,
			DeleteTenant: deleted,
			Move:         movedSagas,
			Adoption:     sagaIDsChange,
		},
	},
	{
		Name: "saga_history", Owner: sagaOwner, Worker: readWrite,
		TenantRows: inPrefix("key"),
		Columns:    Columns{ErrorText: "text", Identifier: "key step", OperatorText: "actor reason", Label: "saga kind"},
		Treatments: Treatments{
			Forget:       {Redacted, "the texts of entries"},
			DeleteStream: sagaCopies,
			DeleteTenant: deleted,
			Move:         {Copied, "without their log positions; the markers of removed instances stay"},
			Adoption:     sagaIDsChange,
		},
	},
	{
		Name: "saga_commands", Owner: sagaOwner, Worker: readWrite,
		TenantRows: inPrefix("key"),
		Columns:    Columns{Payload: "data", ErrorText: "reason", Identifier: "key step target", Label: "saga direction type content_type state code"},
		Search:     &Search{Kind: commandKind, Tenant: "split_part(key, '/', 1)", OfTenant: byCondition(tenantsql.SagaRowsSQL)},
		Treatments: Treatments{
			Forget:       {Redacted, "reasons"},
			DeleteStream: sagaCopies,
			DeleteTenant: deleted,
			Move:         {Copied, "those of reactors only until they have a result"},
			Adoption:     sagaIDsChange,
		},
	},
	{
		Name: "saga_inputs", Owner: sagaOwner, Worker: readWrite,
		TenantRows:  inPrefix("key"),
		Columns:     Columns{Payload: "body", Identifier: "key", Label: "saga kind"},
		NotSearched: "an input is a reply, a timer or a copy of an event",
		Treatments: Treatments{
			Forget:       {Redacted, "the reasons and results in replies"},
			DeleteStream: {Deleted, "early events; the status names each saga whose instances have buffered the stream's events"},
			DeleteTenant: deleted,
			Move:         {Copied, "events get their positions in the target"},
			Adoption:     {Awaited, "early events stay behind, and are logged"},
		},
	},
	{
		Name: "saga_drops", Owner: "internal/worker/sagadrops", Worker: readWrite,
		Shared:  aboutCode,
		Columns: Columns{Label: "saga cause type routing"},
	},
	{
		Name: "saga_names", Owner: sagaOwner, Worker: readWrite,
		Shared:  aboutCode,
		Columns: Columns{OperatorText: "newest_by newest_why", Label: "saga types"},
		Treatments: Treatments{
			Move:     {Recomputed, "the target takes over the highest run of deleted instances"},
			Adoption: sagaIDsChange,
		},
	},
	{
		Name: "saga_plans", Owner: sagaOwner, Worker: readWrite,
		TenantRows:  "plan IN (SELECT plan FROM {schema}.saga_plan_items WHERE " + inPrefix("key") + ")",
		Columns:     Columns{Payload: "arguments", Identifier: "step", OperatorText: "actor reason selection ended_by ended_why", Label: "saga action state"},
		NotSearched: "an operator's answer is never encrypted, and Forget removes it",
		Treatments: Treatments{
			Forget:       {Redacted, "the answers in finished plans"},
			DeleteStream: sagaCopies,
			DeleteTenant: {Deleted, "a plan that also covers other tenants stays"},
			Move:         localAudit,
		},
	},
	{
		Name: "saga_plan_items", Owner: sagaOwner, Worker: readWrite,
		TenantRows: inPrefix("key"),
		Columns:    Columns{ErrorText: "result", Identifier: "key", Label: "state"},
		Treatments: Treatments{Forget: {Redacted, "results"}, DeleteStream: sagaCopies, DeleteTenant: deleted, Move: localAudit},
	},
	{
		Name: "timers", Owner: "internal/worker/timers", Worker: readWrite,
		TenantRows: inTenantColumn,
		// The error of a held timer is the partition key that it waits for.
		Columns: Columns{ErrorText: "error", Identifier: "name does tenant", Metadata: "payload", Label: "queue owner"},
		Treatments: Treatments{
			Forget:       {Redacted, "the errors of the subject's sagas, and of all jobs; a timer that waits for a dead letter notes its partition key again"},
			DeleteStream: sagaCopies,
			DeleteTenant: tenantJobs,
			Move:         {Copied, "those of sagas are postponed by the pause"},
			Adoption:     jobsRestart,
		},
	},
	{
		Name: "schedules", Owner: "internal/saga/scheduler", Worker: readWrite,
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "tenant", Label: "job expression zone missed overlap former_calendars"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: noValues,
			DeleteTenant: deleted,
			Move:         copied,
			Adoption:     {NotCopied, "each job starts at its next slot, but a paused one stays paused for the new tenant"},
		},
	},
	{
		Name: "schedule_firings", Owner: "internal/saga/scheduler", Worker: readWrite,
		TenantRows:  inTenantColumn,
		Columns:     Columns{Payload: "progress", ErrorText: "error", Identifier: "tenant", Label: "job state owner"},
		NotSearched: "a job's progress is bytes without a type",
		Treatments: Treatments{
			Forget:       {Redacted, "the errors of all jobs"},
			DeleteStream: {Unaffected, "a job's errors and progress cannot be traced to a stream"},
			DeleteTenant: tenantJobs,
			Move:         copied,
			Adoption:     jobsRestart,
		},
	},
	{
		Name: "paused_jobs", Owner: "internal/saga/scheduler", Worker: readWrite,
		Shared:  "a pause applies to all tenants",
		Columns: Columns{Label: "job"},
	},
	{
		Name: "schedule_actions", Owner: "internal/saga/scheduler", Worker: readWrite,
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "tenant", OperatorText: "actor reason", Label: "job action result"},
		Treatments: Treatments{Forget: auditTrail, DeleteStream: auditTrail, DeleteTenant: deleted, Move: localAudit},
	},
}
