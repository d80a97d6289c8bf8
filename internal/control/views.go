package control

// In a store with tenants, the fingerprint of a view starts with one of these marks. They have the form of a key
// column, so that a version of one kind never serves the reads of the other.
const PerTenantView, GlobalView = "tenant key, ", "global key, "
