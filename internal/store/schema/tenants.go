package schema

const (
	tenantsOwner   = "internal/store/tenantsql"
	placementOwner = "internal/store/placement"
)

var nameStaysTaken = Treatment{Unaffected, "the row holds only the tenant's name, which is never used again"}

var moveErrors = Treatment{Unaffected, "the workers remove the error of a move a day after its end"}

// tenantTables hold the states of tenants, and their places on shards.
var tenantTables = []Table{
	{
		Name: "tenants", Owner: tenantsOwner, Worker: noDelete, Reader: "SELECT (name, state, arrival, fence)",
		TenantRows: "name = $1",
		Columns:    Columns{Identifier: "name", OperatorText: "actor reason", Secret: "secret", Label: "state fence fenced_state arrival"},
		Treatments: Treatments{
			Forget:       noValues,
			DeleteStream: noValues,
			DeleteTenant: {Recorded, "the row stays, with a new secret"},
			Move:         copied,
		},
	},
	{
		Name: "tenant_moves", Owner: tenantsOwner, Worker: noDelete,
		TenantRows: inTenantColumn,
		Columns:    Columns{Identifier: "tenant", Label: "resumes_as store_state"},
		Treatments: Treatments{Forget: noValues, DeleteStream: noValues, DeleteTenant: nameStaysTaken, Move: recorded},
	},
	{
		Name: "placements", Owner: placementOwner, Worker: noDelete,
		TenantRows: inTenantColumn,
		Columns: Columns{
			ErrorText: "obstacle error", Identifier: "tenant waiting", OperatorText: "actor reason",
			Label: "shard target source destination worker phase result",
		},
		Treatments: Treatments{
			Forget:       moveErrors,
			DeleteStream: moveErrors,
			DeleteTenant: {Recorded, "the row keeps the tenant's name, and loses the error of its last move"},
			Move:         recorded,
		},
	},
	{
		Name: "shard", Owner: placementOwner, Worker: "SELECT, UPDATE (watched)",
		Shared:  aboutStore,
		Columns: Columns{Label: "name directory"},
	},
	{
		Name: "shard_members", Owner: placementOwner, Worker: read,
		Shared:  "the rows list the shards",
		Columns: Columns{Label: "name"},
	},
}
