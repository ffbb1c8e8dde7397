package engine

// LoginGate is the part of core that auth methods use besides Call.Login. Core's Identity
// implements it.
type LoginGate interface {
	VerifyMFA(call *Call, user *Login, passcodes string) error
	NoteNetworks(cidrs []string)
}

// VerifyMFA requires the login MFA passcodes of an enrolled user. An anonymous route calls it after
// it has verified the password, and before it changes the account. The route must return the error
// immediately.
func (c *Call) VerifyMFA(user *Login, passcodes string) error {
	if gate, ok := c.Identity.(LoginGate); ok {
		return gate.VerifyMFA(c, user, passcodes)
	}
	return nil
}

// NoteNetworks records that the request is valid only from these networks. A retry from another
// network does not get the stored response.
func (c *Call) NoteNetworks(cidrs []string) {
	if gate, ok := c.Identity.(LoginGate); ok && len(cidrs) > 0 {
		gate.NoteNetworks(cidrs)
	}
}
