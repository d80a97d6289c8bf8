package personal

// Erasures counts the forgotten subjects of a store. Each erasure has a number, in the order of the whole store. A value
// is never modified.
type Erasures struct {
	// Total is the highest number that was used.
	Total uint64
	// Removed counts the numbers that belong to no subject. It rises when the store removes the keys of a tenant.
	Removed uint64
	// Latest has the number of each tenant's last erasure. It is nil in a store without tenants.
	Latest map[string]uint64
}

// Of returns the number of the last erasure that can concern the data of tenant, or 0.
//
// A state that is labelled with a number holds no value of its tenant's erasures up to that number. This is also true
// of the states that earlier releases label with Total, so both can share their snapshots.
func (e Erasures) Of(tenant string) uint64 {
	if e.Latest == nil {
		return e.Total
	}
	return e.Latest[tenant]
}
