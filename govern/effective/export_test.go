package effective

// IgnoreIndex makes the graph evaluate each of its secrets.
func (g *Graph) IgnoreIndex() error {
	g.inventories = make([]mountSecrets, 1)
	for s, err := range g.secretsAfter("") {
		if err != nil {
			return err
		}
		g.inventories[0].secrets = append(g.inventories[0].secrets, s)
	}
	return nil
}
