package saga

// StepNames returns the names that instances store as their plan. It serves the start check of App.
func (m *processMachine) StepNames() []string { return m.plan }
