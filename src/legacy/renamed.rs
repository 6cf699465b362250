//! Keeps the released Rust API working: deprecated aliases that give renamed types their former
//! names.

macro_rules! renamed {
    ($($old:ident $(<$parameter:tt>)? = $new:ty;)*) => {$(
        #[doc = concat!("The former name of `", stringify!($new), "`.")]
        #[deprecated(since = "0.2.0", note = "renamed")]
        pub type $old $(<$parameter>)? = $new;
    )*};
}

renamed! {
    AppendAnswer = truemirror_domain::append::Response;
    Asked = truemirror_domain::takeover::FollowerRequest;
    BatchFault = truemirror_wire::batch::BatchErrorKind;
    Doubts = truemirror_domain::state_topic::values::DataLoss;
    Fault = truemirror_config::ConfigError;
    FetchFault = truemirror_kafka::records::fetcher::FetchError;
    FileFault = truemirror_security::FileError;
    FillAnswer = truemirror_domain::append::FillResponse;
    FirstLook = truemirror_domain::records::align::InitialCheck;
    FollowerAnswer = truemirror_domain::takeover::FollowerResponse;
    HostPort = truemirror_domain::address::Address;
    Life<T> = truemirror_domain::partition::State<T>;
    NoPlace = truemirror_security::ConnectionLimitError;
    PartitionFault = truemirror_kafka::offsets::PartitionError;
    PartitionScene = truemirror_domain::partition::Inputs;
    PeerAnswer = truemirror_http::PeerResponse;
    Place = truemirror_security::ConnectionPermit;
    Places = truemirror_security::ConnectionLimit;
    ReadAnswer = truemirror_coordinator::ReadResponse;
    ReadTrouble = truemirror_kafka::records::read_error::TransientError;
    RecordFault = truemirror_wire::records::RecordErrorKind;
    RecreateScene<'a> = truemirror_domain::failback::recreate::Inputs<'a>;
    Sight = truemirror_domain::topics::desired::TopicIdentity;
    StopScene<T> = truemirror_domain::partition::StopInputs<T>;
    Surprise = truemirror_domain::takeover::AbortReason;
    TakeoverTrouble = truemirror_takeover::TakeoverError;
    TlsFault = truemirror_security::TlsError;
    Told = truemirror_security::CertificateCallback;
    TypedError = truemirror_terminal::stdin::StdinError;
    WayOut<T> = truemirror_domain::partition::Recovery<T>;
    Wish = truemirror_domain::topics::read_only::AclAction;
    WriteAnswer = truemirror_coordinator::WriteResponse;
}
