conclave team create web
