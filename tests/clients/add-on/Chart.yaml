apiVersion: v2
name: add-on
version: 1.0.0
