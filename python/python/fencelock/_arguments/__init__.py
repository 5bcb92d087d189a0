"""Checks what a program passes in, and explains its mistakes."""
