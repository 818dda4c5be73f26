"""The soak and the floods: three small nodes under client churn."""
