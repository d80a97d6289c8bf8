package control

import "strconv"

// In a store with tenants, the fingerprint of a view starts with one of these marks. They have the form of a key
// column, so that a version of one kind never serves the reads of the other.
const PerTenantView, GlobalView = "tenant key, ", "global key, "

// SearchColumn is the generated column that holds the words of a view with Search.
const SearchColumn = "_search"

// A window applies all events of a tenant in order, so a failed event blocks the whole tenant. The blocked key is
// TenantKey(tenant), and it holds back events of every partition.
const (
	tenantKeyCategory = "daybook_tenant"
	// BlocksTenantSQL is true if the row p of the table parked has such a key. The primary key can find it.
	BlocksTenantSQL = `(p.topic = '' AND p.sequence BETWEEN '` + tenantKeyCategory + `-' AND '` + tenantKeyCategory + `.')`
)

// TenantKey returns the partition key of all events of a tenant in a window.
func TenantKey(tenant string) string { return tenantKeyCategory + "-" + tenant + "/" }

// BacklogKey returns the key of a tenant's backlog that begins at a partition. [BlocksTenantSQL] is true for it, so the
// token reads of every release wait for the backlog.
func BacklogKey(tenant string, partition int) string {
	return TenantKey(tenant) + backlogName + strconv.Itoa(partition)
}

// BacklogKeySQL is [BacklogKey] for SQL expressions.
func BacklogKeySQL(tenant, partition string) string {
	return "('" + tenantKeyCategory + "-' || " + tenant + " || '/" + backlogName + "' || " + partition + ")"
}

// IsBacklogKeySQL is true if a key has the form of [BacklogKey]. It also works on a schema that has no backlogs yet.
func IsBacklogKeySQL(key string) string {
	return "(" + key + " LIKE '" + tenantKeyCategory + "-%/" + backlogName + "%')"
}

const backlogName = "backlog "
