// Package schema is the inventory of the store's tables. It declares each table once: its owner, its grants, the rows
// of a tenant, what its columns hold, and what erasures, deletions and moves do to it.
//
// The grants, the search for personal values, the lists in the manual and the tests of those operations derive from the
// inventory. The SQL that deletes and copies rows is written by hand, because its order and its rights matter. A test
// compares the inventory with a migrated database.
package schema

import (
	"slices"
	"strings"
)

// Version is the schema version that this program is built for: the number of the last migration.
const Version = 74

// Tables returns all tables of the store. Table partitions count as part of their table.
func Tables() []Table {
	return slices.Concat(logTables, commandTables, consumerTables, letterTables, sagaTables, privacyTables, tenantTables)
}

// Table declares a table of the store.
type Table struct {
	Name string
	// Owner is the package that may write the table, without the module path.
	Owner string

	// Worker is granted by `daybook grants`. Reader is what the manual grants to a role that only reads views.
	Worker, Reader Grant

	// TenantRows is an SQL condition for the rows of tenant $1. It may contain {schema}.
	TenantRows string
	// Shared says why the rows belong to no tenant. A table has either this or TenantRows.
	Shared string

	Columns Columns
	// Search says how Forget reads the column data. A table with payloads has either this or NotSearched.
	Search *Search
	// NotSearched says why Forget does not look for personal values in the table's payloads.
	NotSearched string

	// Treatments may omit Adoption if it treats the table as Move does. A shared table may omit the operations that
	// do not affect it, unless they erase data and the table has payloads or error texts.
	Treatments Treatments
}

// Grant is a list of privileges, as a GRANT statement takes it.
type Grant string

const (
	read       Grant = "SELECT"
	appendOnly Grant = "SELECT, INSERT"
	noDelete   Grant = "SELECT, INSERT, UPDATE"
	readWrite  Grant = "SELECT, INSERT, UPDATE, DELETE"
)

// Class says what a column holds.
type Class string

const (
	// Payload is a value of the application, such as an event, a command, a result or a state.
	Payload Class = "payload"
	// ErrorText is free text from the application's code, which can quote a payload.
	ErrorText Class = "error text"
	// Identifier is or contains an ID from the application's data, such as a stream ID, a key or a tenant.
	Identifier Class = "identifier"
	// Metadata is the actor, the headers and the tracing IDs of a request.
	Metadata Class = "metadata"
	// OperatorText is an operator's name, reason or selection.
	OperatorText Class = "operator's text"
	// Secret is a key, or a hash that was computed with one.
	Secret Class = "secret"
	// Label is a name from the application's code, or a value of Daybook's own, such as a state.
	Label Class = "label"
)

// Columns classifies every column of type text, bytea, json or jsonb, and every array of those. Spaces separate the names.
type Columns map[Class]string

// Of returns the columns of the given classes.
func (c Columns) Of(classes ...Class) []string {
	var names []string
	for _, class := range classes {
		names = append(names, strings.Fields(c[class])...)
	}
	return names
}

// requestMetadata are the columns in which a table stores the metadata of an event or message.
const requestMetadata = "correlation_id causation_id actor headers"

// Operation is an operation that has to consider every table.
type Operation string

const (
	Forget       Operation = "Forget"
	DeleteStream Operation = "Stream deletion"
	DeleteTenant Operation = "Tenant deletion"
	// Move is what reaches the target. The source then removes the tenant's rows as DeleteTenant does.
	Move Operation = "Move"
	// Adoption is what reaches the target. The old store keeps its rows.
	Adoption Operation = "Adoption"
)

// Operations returns all operations.
func Operations() []Operation { return []Operation{Forget, DeleteStream, DeleteTenant, Move, Adoption} }

// Action is what an operation does to the rows that it concerns.
type Action string

const (
	// Unaffected rows stay as they are.
	Unaffected Action = "not affected"
	// Deleted rows are removed.
	Deleted Action = "deleted"
	// Redacted rows stay, and some of their values are overwritten. Their encrypted values become unreadable.
	Redacted Action = "redacted"
	// Shredded rows stay as they are, but their encrypted values become unreadable.
	Shredded Action = "shredded"
	// Reported rows stay as they are, and the operation's status names them.
	Reported Action = "reported"
	// Recorded means that the operation stores its own state in the table.
	Recorded Action = "recorded"
	// Awaited rows are unfinished work. The operation waits until that is done, or refuses to begin.
	Awaited Action = "awaited"
	// Copied rows reach the target.
	Copied Action = "copied"
	// Recomputed rows are written anew on the target, from the copied data.
	Recomputed Action = "recomputed"
	// NotCopied rows do not reach the target.
	NotCopied Action = "not copied"
)

// Treatment is what an operation does to a table.
type Treatment struct {
	Action Action
	// Note gives details. For Unaffected and NotCopied it is required, and gives the reason.
	Note string
}

// Treatments lists the treatments of a table.
type Treatments map[Operation]Treatment

// Treatment returns what op does to the table, also if Treatments omits op.
func (t Table) Treatment(op Operation) Treatment {
	if treatment, ok := t.Treatments[op]; ok {
		return treatment
	}
	if op == Adoption {
		return t.Treatment(Move)
	}
	return Treatment{Unaffected, t.Shared}
}

// Treatments that many tables share.
var (
	deleted  = Treatment{Action: Deleted}
	shredded = Treatment{Action: Shredded}
	recorded = Treatment{Action: Recorded}
	copied   = Treatment{Action: Copied}

	noValues   = Treatment{Unaffected, "the rows hold no payload or error text"}
	auditTrail = Treatment{Unaffected, "the rows are an audit trail, with the operator's own words"}
	localAudit = Treatment{NotCopied, "the rows record what operators did in the source"}
)

// Reasons that many tables share.
const (
	aboutStore     = "the rows describe the store itself"
	aboutCode      = "the rows describe the application's code"
	aboutConsumers = "the rows describe consumers, which serve all tenants"
	aboutProcesses = "the rows describe running processes"
)

// Conditions for TenantRows.
const inTenantColumn = "tenant = $1"

// inKey is the condition for a column that holds a stream ID or a partition key.
func inKey(column string) string { return "{schema}.tenant_of(" + column + ") = $1" }

// inPrefix is the condition for a column that holds a saga key, a subject or an idempotency scope.
func inPrefix(column string) string { return "split_part(" + column + ", '/', 1) = $1" }
