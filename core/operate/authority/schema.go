package authority

import (
	"github.com/conclave-secrets/conclave/engine/schema"
)

func authoritySchema(schema.Type) schema.Type {
	certificate := schema.Fields(
		schema.String("name", "The name of the certificate holder."),
		schema.String("role", "The role of the certificate."),
		schema.String("serial", "The serial number of the certificate."),
		schema.Time("expires", "The expiration time of the certificate."),
		schema.Boolean("renewed", "Whether the holder has a certificate from the current CA."),
	)
	return schema.Fields(
		schema.String("ca", "The certificate of the current CA, in PEM format."),
		schema.String("serial", "The serial number of the current CA."),
		schema.Time("made", "The creation time of the current CA."),
		schema.Time("expires", "The expiration time of the current CA."),
		schema.Object("former", "The previous CA, while it is still trusted.",
			schema.String("serial", "The serial number of the previous CA."),
			schema.Time("ends", "The time until which the previous CA is trusted."),
			schema.Strings("nodes", "The nodes that have no certificate from the current CA yet."),
			schema.Array("certificates", "The certificates that the previous CA issued.", certificate).OrNull(),
		),
	)
}

func rotatedSchema(schema.Type) schema.Type {
	return schema.Fields(
		schema.String("serial", "The serial number of the new CA."),
		schema.String("former", "The serial number of the previous CA."),
		schema.Time("ends", "The time until which the previous CA is trusted."),
	)
}

func finishedSchema(schema.Type) schema.Type {
	return schema.Fields(schema.Integer("refused", "The number of certificates that are no longer accepted."))
}
