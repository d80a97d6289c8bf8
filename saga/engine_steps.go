package saga

// StepNames returns the step names that instances store as their plan. App checks them at startup.
func (m *processMachine) StepNames() []string { return m.stepNames }
