// Package control names the events that Daybook itself appends to the log: those that flush or advance a windowed
// projection, and the tombstones of deleted streams.
package control

// The stream categories and types of control events. They are part of the stored format.
const (
	Category = "daybook_window"
	Type     = "daybook.window"

	TombstoneCategory = "daybook_deletion"
	TombstoneType     = "daybook.deletion"
)

// Is reports whether an event of this category and type is a control event.
func Is(category, eventType string) bool {
	return category == Category && eventType == Type || category == TombstoneCategory && eventType == TombstoneType
}

const (
	// DeletionPrefix and a stream's ID form the subject under which the table erasures stores the stream's deletion.
	DeletionPrefix = "\x1fstream "
	// IsDeletionSQL is true if the row e of the table erasures or projection_erasures belongs to a deletion.
	IsDeletionSQL = `starts_with(e.subject, chr(31) || 'stream ')`
	// DeletedStreamSQL is the stream of such a row.
	DeletedStreamSQL = `substr(e.subject, 9)`

	// DeletedTenant or MovedTenant and a tenant's name form the stream under which the removal of the tenant is stored.
	DeletedTenant = TombstoneCategory + "-tenant "
	MovedTenant   = TombstoneCategory + "-moved "
	// IsRemovalSQL is true if the row e belongs to such a removal, and RemovedTenantSQL is its tenant.
	IsRemovalSQL     = `starts_with(e.subject, chr(31) || 'stream ` + TombstoneCategory + `-')`
	RemovedTenantSQL = `split_part(e.subject, ' ', 3)`
)
